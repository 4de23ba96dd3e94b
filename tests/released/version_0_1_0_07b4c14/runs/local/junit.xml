<?xml version='1.0' encoding='utf-8'?>
<testsuites>
  <testsuite name="raftstorm local" tests="17" failures="0" errors="0" skipped="0" time="6.58">
    <properties>
      <property name="verdict" value="valid" />
      <property name="seed" value="3" />
      <property name="run" value="runs/local" />
    </properties>
    <testcase classname="raftstorm.local" name="register: linearizable" time="0.0009" />
    <testcase classname="raftstorm.local" name="register: linearizable-by-index" time="0.001" />
    <testcase classname="raftstorm.local" name="register: read-consistency" time="0.0021" />
    <testcase classname="raftstorm.local" name="register: statistics" time="0.0001" />
    <testcase classname="raftstorm.local" name="follower-reads: linearizable-writes" time="0.0004" />
    <testcase classname="raftstorm.local" name="follower-reads: sequential-by-index" time="0.0009" />
    <testcase classname="raftstorm.local" name="follower-reads: sequential-by-value" time="0.0004" />
    <testcase classname="raftstorm.local" name="follower-reads: read-consistency" time="0.0013" />
    <testcase classname="raftstorm.local" name="follower-reads: statistics" time="0.0001" />
    <testcase classname="raftstorm.local" name="faults" time="0" />
    <testcase classname="raftstorm.local" name="election-safety" time="0.0001" />
    <testcase classname="raftstorm.local" name="leader-safety" time="0.0011" />
    <testcase classname="raftstorm.local" name="state-machine-safety" time="0.0007" />
    <testcase classname="raftstorm.local" name="node-logs" time="0.0048" />
    <testcase classname="raftstorm.local" name="unhandled-exceptions" time="0.0001" />
    <testcase classname="raftstorm.local" name="availability" time="0.0025" />
    <testcase classname="raftstorm.local" name="member-states" time="0" />
  </testsuite>
</testsuites>
