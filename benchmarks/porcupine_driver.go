// The peer of checker.py. In a checkout of Porcupine, with Go 1.24: go build -o driver path/to/porcupine_driver.go
//
// It reads one history per line, and answers each with the verdict and the least processor time of some repetitions.
package main

import (
	"encoding/json"
	"hash/maphash"
	"io"
	"log"
	"math"
	"os"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	read = iota
	write
	cas
	get
	put
	appendText
	add
	remove
	take
)

const (
	ok = iota
	fail
	info
)

type operation struct {
	Key, A, B, Out string
	Numbers        []int // in the argument or, if there is none, in the result; -1 for null
	F, Status      int
	Saw            bool
	Call, Ret      int64
}

type question struct {
	Name, Model, Init string
	Timeout, Repeat   int
	Ops               []operation
}

func model[S comparable](initial S, step func(S, *operation) (bool, S)) porcupine.Model {
	seed := maphash.MakeSeed()
	return porcupine.Model{
		Hash: func(state any) uint64 { return maphash.Comparable(seed, state.(S)) },
		Init: func() any { return initial },
		Step: func(state, input, _ any) (bool, any) { return step(state.(S), input.(*operation)) },
	}
}

func text(state string, op *operation) (bool, string) {
	switch {
	case op.F == read || op.F == get:
		return op.Status == info || op.Out == state, state
	case op.F == write || op.F == put:
		return true, op.A
	case op.F == appendText:
		return true, state + op.A
	case op.Status == fail:
		return state != op.A && (!op.Saw || op.Out == state), state
	case state == op.A:
		return true, op.B
	}
	return op.Status == info, state
}

func texts(state [10]string, op *operation) (legal bool, _ [10]string) {
	key := op.Key[0] - '0'
	legal, state[key] = text(state[key], op)
	return legal, state
}

func counter(total int, op *operation) (bool, int) {
	if op.F == add {
		return true, total + op.Numbers[0]
	}
	return total == op.Numbers[0], total
}

func set(held uint64, op *operation) (bool, uint64) {
	var bits uint64
	for _, element := range op.Numbers {
		bits |= 1 << element
	}
	switch op.F {
	case add:
		return true, held | bits
	case remove:
		return true, held &^ bits
	}
	return held == bits, held
}

func registers(held [8]int, op *operation) (bool, [8]int) {
	for i := 0; i < len(op.Numbers); i += 2 {
		name, value := op.Numbers[i], op.Numbers[i+1]+1
		if op.F == write {
			held[name] = value
		} else if held[name] != value {
			return false, held
		}
	}
	return true, held
}

// queue holds one digit for each value.
func queue(cut func(string, string) (string, bool)) porcupine.Model {
	return model("", func(held string, op *operation) (bool, string) {
		if op.F != take {
			return true, held + op.A
		}
		if op.Numbers[0] < 0 {
			return held == "", held
		}
		rest, found := cut(held, op.Out)
		return found, rest
	})
}

func byKey(history []porcupine.Operation) (parts [][]porcupine.Operation) {
	keys := map[string][]porcupine.Operation{}
	for _, op := range history {
		key := op.Input.(*operation).Key
		keys[key] = append(keys[key], op)
	}
	for _, part := range keys {
		parts = append(parts, part)
	}
	return parts
}

func processorSeconds() float64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return float64(usage.Utime.Nano()+usage.Stime.Nano()) / 1e9
}

func answer(q question) map[string]any {
	chosen := map[string]porcupine.Model{
		"cas-register":   model(q.Init, text),
		"kv":             model(q.Init, text),
		"kv-unsplit":     model([10]string{}, texts),
		"counter":        model(0, counter),
		"set":            model(0, set),
		"multi-register": model([8]int{}, registers),
		"queue":          queue(strings.CutPrefix),
		"stack":          queue(strings.CutSuffix),
	}[q.Model]
	if q.Model == "kv" {
		chosen.Partition = byKey
	}
	history := make([]porcupine.Operation, len(q.Ops))
	for i, op := range q.Ops {
		history[i] = porcupine.Operation{Input: &q.Ops[i], Call: op.Call, Return: op.Ret}
		if op.Ret < 0 {
			history[i].Return = math.MaxInt64
		}
	}
	result, best, spent := porcupine.Unknown, math.Inf(1), 0.0
	for i := 0; i < q.Repeat && spent < 0.1; i++ {
		runtime.GC()
		start := processorSeconds()
		result = porcupine.CheckOperationsTimeout(chosen, history, time.Duration(q.Timeout)*time.Second)
		seconds := processorSeconds() - start
		best, spent = math.Min(best, seconds), spent+seconds
	}
	verdicts := map[porcupine.CheckResult]string{porcupine.Ok: "valid", porcupine.Illegal: "invalid", porcupine.Unknown: "unknown"}
	return map[string]any{"name": q.Name, "verdict": verdicts[result], "seconds": best}
}

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var q question
		err := input.Decode(&q)
		if err == nil {
			err = output.Encode(answer(q))
		}
		if err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
	}
}
