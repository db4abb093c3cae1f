package main

import (
	"context"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/base/faultinject"
	"holdfast.dev/holdfast/test/history"
)

// poisonRefusal is the error of a command that panics when it is applied.
const poisonRefusal = "the request meets a defect of this release"

// seeksBug reports whether the run must find a violation.
func (o options) seeksBug() bool { return o.plant != "" && o.plant != string(faultinject.Poison) }

// shows reports whether the result has the kind of violation that a bug causes. Other violations do
// not count, because an overloaded machine causes some without any bug.
func (r *result) shows(bug string) bool {
	switch faultinject.Bug(bug) {
	case faultinject.SkipSync:
		return r.Lost+r.NonLinearizable+len(r.Fell) > 0 // a member that notices the loss refuses to start
	case faultinject.LocalRead:
		return r.NonLinearizable > 0
	case faultinject.DropEvent:
		return r.WatchGaps > 0
	case faultinject.Repropose:
		return r.Doubled > 0
	}
	return r.bad()
}

// poison sends each member a transaction that panics halfway on all members. The history records it
// as refused, so any trace of its first write is a violation.
func (i *incident) poison(ctx context.Context) error {
	if err := i.lab.awaitHealed(ctx); err != nil {
		return err
	}

	c := i.l.client()
	for _, m := range i.c.all() {
		conn, err := i.c.client(m.slot)
		if err != nil {
			return err
		}
		_, outcome := c.do(ctx, m.slot, conn, history.Request{Kind: history.Txn, Then: []history.Request{
			{Kind: history.Put, Key: c.key(), Value: i.l.unique()},
			{Kind: history.Put, Key: "key.poison", Value: i.l.unique()},
		}})
		if !strings.Contains(c.why, poisonRefusal) {
			i.lab.wrong("poison", fmt.Sprintf("a poisonous write through %s was %v (%s), want %q", m.Name, outcome, c.why, poisonRefusal))
			continue
		}
		i.lab.tally("refused poisonous writes", 1)
	}
	return nil
}
