package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// The commands of a fleet.
const (
	resumeIdle    = "resume-idle"    // each client has missed one change
	resumeBacklog = "resume-backlog" // each client has missed a change of every key
	retryLists    = "list"
	login         = "login"
	startPrograms = "start-programs" // each client has its own address, and connects, logs in and reads
	revoke        = "revoke"
)

const (
	fleetPrefix = "fleet/"
	loginSpread = 5 * time.Second // within which the clients start
	loginShare  = 2.0 / 3         // of one core's rate of hashes, which logins must reach
	// A fleet gives up if fewer than stallLogins clients have logged in within stallWindow.
	stallLogins, stallWindow = 10, 10 * time.Second
)

// fleet describes the load of an overload workload to the process that sends it.
type fleet struct {
	Command             string
	Consul              bool
	Endpoint            string
	CA, Cert, Key       string // files
	Clients, Keys, Size int
	Revision            int64   // the last revision or index that the clients have seen
	Leases              []int64 // to revoke
	Length              time.Duration
}

// outcome is what a fleet has achieved.
type outcome struct {
	Answers int
	Seconds float64
}

// attempt sends one request of a client, and returns nil if the answer is complete.
type attempt func(context.Context) error

// runFleet is the main function of the fleet's process, whose exit closes the connections.
func runFleet(ctx context.Context, plan string) error {
	var f fleet
	if err := json.Unmarshal([]byte(plan), &f); err != nil {
		return err
	}
	connect := f.etcdClients
	switch {
	case f.Consul:
		connect = f.consulClients
	case f.Command == startPrograms:
		connect = f.programs
	}
	clients, err := connect()
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(f.run(ctx, clients))
}

// run lets each client try until it has an answer, or repeat its lists, for at most f.Length.
func (f fleet) run(ctx context.Context, clients []attempt) outcome {
	spread, timeout, backoff := time.Duration(1), f.Length, 200*time.Millisecond
	switch f.Command {
	case retryLists:
		timeout = time.Second
	case login, startPrograms:
		spread, timeout, backoff = loginSpread, 5*time.Second, 2*time.Second
	}
	begin := time.Now()
	ctx, stop := context.WithTimeout(ctx, f.Length)
	defer stop()
	var answers atomic.Int64
	var report sync.Once
	for _, try := range clients {
		go func() {
			for wait := rand.N(spread); pause(ctx, wait); {
				limited, cancel := context.WithTimeout(ctx, timeout)
				deadline, _ := limited.Deadline()
				err := try(limited)
				cancel()
				switch late := time.Until(deadline) < timeout/20; { // a server may report the deadline early
				case err == nil && f.Command != retryLists:
					if answers.Add(1) == int64(len(clients)) {
						stop()
					}
					return
				case err == nil:
					answers.Add(1)
					wait = 0
				case late && f.Command == retryLists:
					wait = 0
				default:
					if wait = rand.N(backoff); !late && ctx.Err() == nil {
						report.Do(func() { fmt.Fprintf(os.Stderr, "The first error of the fleet: %.200v\n", err) })
					}
				}
			}
		}()
	}
	for before := int64(0); pause(ctx, stallWindow); before = answers.Load() {
		if f.Command == login && answers.Load()-before < stallLogins {
			break
		}
	}
	return outcome{int(answers.Load()), min(time.Since(begin), f.Length).Seconds()}
}
