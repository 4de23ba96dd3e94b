"""The clock launcher: gives any Linux program a wall clock of its own, without root.

Programs read the time by calling the vDSO, a small library that the kernel maps into every process and announces in
the auxiliary vector. The launcher stops a program at exec with ptrace, and announces a private copy instead, whose
clock functions lead to a stub (harness/backends/clock_stub.ll). The stub adds an offset from a shared file.

Reading order: offset_files (shared with the harness); ptrace and elf (tools); vdso and timed_waits (what happens at
exec); serving; tracer; offsets (what the agent calls).
"""
