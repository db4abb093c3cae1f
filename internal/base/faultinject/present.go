//go:build laboratory

package faultinject

import (
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

// The environment of a laboratory build.
const (
	plantVariable = "HOLDFAST_LAB_PLANT"    // the name of the bug to plant
	clockVariable = "HOLDFAST_LAB_CLOCK"    // a file with the number of nanoseconds by which the wall clock is wrong; read whenever the clock is read
	keepVariable  = "HOLDFAST_LAB_KEEP_LOG" // if set, segments are moved aside instead of removed, so that a dump of the log is complete
)

// Planted reports whether the bug is planted.
func (b Bug) Planted() bool { return string(b) == environment().plant }

// KeepLog reports whether log segments are moved aside instead of removed.
func KeepLog() bool { return environment().keep }

// Failpoint reports whether a value recovered from a panic comes from a failpoint (go.etcd.io/gofail). Such a panic must kill the process
// like an unknown bug, without an orderly end.
func Failpoint(panicked any) bool {
	text, ok := panicked.(string)
	return ok && strings.HasPrefix(text, "failpoint panic")
}

// Skew returns the error of the wall clock.
func Skew() time.Duration {
	name := environment().clock
	if name == "" {
		return 0
	}
	data, err := os.ReadFile(name)
	if err != nil {
		return 0 // not written yet
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(data)), 10, 64)
	if err != nil {
		return 0 // written only in part
	}
	return time.Duration(n)
}

type variables struct {
	plant, clock string
	keep         bool
}

var environment = sync.OnceValue(func() variables {
	return variables{os.Getenv(plantVariable), os.Getenv(clockVariable), os.Getenv(keepVariable) != ""}
})
