package main

import (
	"math"

	"github.com/anishathalye/porcupine"
)

// A register.
//
//	call ID read|write|cas A B     A: what is written or expected, B: what a compare-and-set writes
//	return ID yes|no|unknown V     V: what was read, or was there where a compare-and-set did not match
//
// Values are whole numbers, "-" is the initial value, and a V of "?" is one that nobody knows.
var register = object{
	model: porcupine.Model{
		Init: func() interface{} { return initial },
		Step: stepRegister,
	},
	parseCall: func(words []string) interface{} {
		return access{words[0], value(words[1]), value(words[2])}
	},
	parseReturn: func(outcome, word string) interface{} { return seen{outcome, value(word)} },
}

const (
	initial  = math.MinInt
	anyValue = math.MinInt + 1
)

type access struct {
	op   string
	a, b int
}

type seen struct {
	outcome string
	value   int
}

func stepRegister(state, input, output interface{}) (bool, interface{}) {
	now, in, out := state.(int), input.(access), output.(seen)
	if in.op == "read" {
		return out.outcome == "unknown" || now == out.value, now
	}
	if in.op == "write" {
		return true, in.a
	}
	matches := now == in.a
	after := now
	if matches {
		after = in.b
	}
	switch out.outcome {
	case "yes":
		return matches, after
	case "no":
		return !matches && (out.value == anyValue || out.value == now), now
	}
	return true, after
}

func value(word string) int {
	switch word {
	case "-":
		return initial
	case "?":
		return anyValue
	}
	return number(word)
}
