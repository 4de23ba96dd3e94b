// Checks histories of one object with Porcupine (github.com/anishathalye/porcupine) and reports the time for each.
//
// This is the interface that benchmarks/peer.py expects: `EXECUTABLE LIMIT MODEL FILE...`. Each file has one event per
// line, in recorded order. The model defines the meaning of the words (register.go, containers.go):
//
//	call ID WORD...
//	return ID yes|no|unknown WORD
//
// The output has one line per file: true, false or unknown, then wall-clock seconds and CPU seconds. Parsing and a
// warm-up run are excluded.
package main

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/anishathalye/porcupine"
)

const warmUp = 100 * time.Millisecond

// How a model reads the words of its events.
type object struct {
	model       porcupine.Model
	parseCall   func(words []string) interface{}
	parseReturn func(outcome, word string) interface{}
}

var objects = map[string]object{"register": register, "fifo-queue": queue, "stack": stack}

func number(word string) int {
	found, err := strconv.Atoi(word)
	if err != nil {
		panic(err)
	}
	return found
}

func event(of object, line string) porcupine.Event {
	words := strings.Fields(line)
	id := number(words[1])
	if words[0] == "call" {
		return porcupine.Event{Kind: porcupine.CallEvent, Value: of.parseCall(words[2:]), Id: id}
	}
	return porcupine.Event{Kind: porcupine.ReturnEvent, Value: of.parseReturn(words[2], words[3]), Id: id}
}

func load(of object, path string) []porcupine.Event {
	file, err := os.Open(path)
	if err != nil {
		panic(err)
	}
	defer file.Close()
	var events []porcupine.Event
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		events = append(events, event(of, lines.Text()))
	}
	if lines.Err() != nil {
		panic(lines.Err())
	}
	return events
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		panic(err)
	}
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}

func main() {
	limit, err := time.ParseDuration(os.Args[1])
	if err != nil {
		panic(err)
	}
	of, known := objects[os.Args[2]]
	if !known {
		panic("no model " + os.Args[2])
	}
	for at, path := range os.Args[3:] {
		events := load(of, path)
		if at == 0 {
			porcupine.CheckEventsTimeout(of.model, events, warmUp)
		}
		began, cpuBegan := time.Now(), cpuSeconds()
		result := porcupine.CheckEventsTimeout(of.model, events, limit)
		took := time.Since(began).Seconds()
		verdict := map[porcupine.CheckResult]string{porcupine.Ok: "true", porcupine.Illegal: "false"}[result]
		if verdict == "" {
			verdict = "unknown"
		}
		fmt.Println(verdict, took, cpuSeconds()-cpuBegan)
	}
}
