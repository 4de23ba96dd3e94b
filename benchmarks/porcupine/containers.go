package main

import (
	"strings"

	"github.com/anishathalye/porcupine"
)

// A queue and a stack.
//
//	call ID add|take|drain A       A: what is added, otherwise "-"
//	return ID yes|unknown V        V: what was taken, elements with commas between them; "-" if there was nothing
//
// Elements are whole numbers below 65536. A state is a string with two bytes for each, so that Go compares states and
// shares their memory by itself. Drains are atomic here. An indeterminate operation returns at the end, where it acts
// as if it had never happened.
var (
	queue = container(func(contents string) (string, string) { return contents[:width], contents[width:] })
	stack = container(func(contents string) (string, string) {
		top := len(contents) - width
		return contents[top:], contents[:top]
	})
)

const width = 2

type change struct {
	op    string
	added string
}

type taken struct {
	known    bool
	elements string
}

// take gives the next element of a container that is not empty, and what is left without it.
func container(take func(contents string) (next, rest string)) object {
	step := func(state, input, output interface{}) (bool, interface{}) {
		contents, in, out := state.(string), input.(change), output.(taken)
		switch {
		case in.op == "add":
			return true, contents + in.added
		case in.op == "drain":
			return !out.known || out.elements == contents, ""
		case contents == "":
			return !out.known || out.elements == "", contents
		}
		next, rest := take(contents)
		return !out.known || out.elements == next, rest
	}
	return object{
		model:       porcupine.Model{Init: func() interface{} { return "" }, Step: step},
		parseCall:   func(words []string) interface{} { return change{words[0], elements(words[1])} },
		parseReturn: func(outcome, word string) interface{} { return taken{outcome == "yes", elements(word)} },
	}
}

func elements(word string) string {
	if word == "-" {
		return ""
	}
	var found []byte
	for _, each := range strings.Split(word, ",") {
		one := number(each)
		found = append(found, byte(one>>8), byte(one))
	}
	return string(found)
}
