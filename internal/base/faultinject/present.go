//go:build laboratory

package faultinject

import (
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Environment variables of a fault injection build.
const (
	plantVariable = "HOLDFAST_LAB_PLANT"    // name of the bug to enable
	clockVariable = "HOLDFAST_LAB_CLOCK"    // file containing the wall clock offset in nanoseconds; reread on every clock read
	keepVariable  = "HOLDFAST_LAB_KEEP_LOG" // if set, trimmed segments are retained so that a log dump is complete
)

// Planted reports whether the bug is enabled.
func (b Bug) Planted() bool { return string(b) == environment().plant }

// KeepLog reports whether trimmed log segments are moved aside instead of being removed.
func KeepLog() bool { return environment().keep }

// Failpoint reports whether a recovered panic value came from a failpoint (go.etcd.io/gofail). Such
// a panic must crash the process like an unexpected bug, without a clean shutdown.
func Failpoint(panicked any) bool {
	text, ok := panicked.(string)
	return ok && strings.HasPrefix(text, "failpoint panic")
}

// Skew returns the injected wall clock offset.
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
		return 0 // partially written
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
