package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// linkFault is a fault under which -elections counts elections.
type linkFault struct {
	kind   string
	length time.Duration
	exempt string // why the counts are reported but not compared
}

func linkFaults() []linkFault {
	return []linkFault{
		{"cut-briefly", 2 * time.Second, ""},
		{"reset-follower", 3 * time.Second, ""},
		{"reset-all", 2 * time.Second, ""},
		{"reset-flapping", 3 * time.Second, ""},
		{"reset-leader", 200 * time.Millisecond, "followers cannot distinguish it from a crash"},
		{"cut-flapping", 4 * time.Second, "random election timeouts decide"},
	}
}

// electionPlan returns a schedule that repeats the linkFaults. After each fault, the members have
// time to reconnect.
func electionPlan(seed uint64, cycles int) (faults []fault) {
	rng := rand.New(rand.NewPCG(seed, 0xe1))
	var at time.Duration
	for range cycles {
		for _, f := range linkFaults() {
			faults = append(faults, fault{At: at, Kind: f.kind, For: f.length, Seed: rng.Uint64()})
			at += f.length + time.Second
		}
	}
	return faults
}

// term waits until all members follow one leader, and returns that leader's term.
func (c *cluster) term(ctx context.Context) (term uint64, err error) {
	err = testkit.Poll(ctx, recoverWithin, func() error {
		leader := c.leader(ctx)
		if !c.well(ctx, leader) {
			return errors.New("the members do not agree on a leader")
		}
		s, err := c.status(ctx, leader, time.Second)
		if err == nil {
			term = s.RaftTerm
		}
		return err
	})
	return term, err
}

// countElections calls inject. With -elections, it attributes the terms that begin meanwhile to kind.
func (lab *laboratory) countElections(ctx context.Context, kind string, inject func() error) error {
	if lab.o.elections == 0 {
		return inject()
	}
	before, err := lab.c.term(ctx)
	if err = errors.Join(err, inject()); err != nil {
		return err
	}
	after, err := lab.c.term(ctx)
	if err == nil {
		lab.result.Elections[kind] += int(after - before)
	}
	return err
}

// causesElections reports whether a fault can depose a leader. The other faults leave the members'
// processes, disks, links and monotonic clocks alone.
func causesElections(kind string) bool {
	return !strings.HasPrefix(kind, "clock-") && kind != "compact" && kind != "cut-answers" && kind != "large-delete"
}

// noFault is the cause of the elections that are violations.
const noFault = "no fault"

// termLedger attributes terms to faults. A fault's window lasts from its start until the next call
// of advance, so faults in quick succession share a window.
type termLedger struct {
	term   uint64   // 0 until the first call of advance
	causes []string // the faults since then that can cause an election
}

// advance closes the window at the term of a settled cluster. It returns the number of terms that
// began in the window, and their cause.
func (l *termLedger) advance(term uint64) (elections int, cause string) {
	if l.term != 0 && term > l.term {
		elections, cause = int(term-l.term), cmp.Or(strings.Join(l.causes, "+"), noFault)
	}
	*l = termLedger{term: term}
	return elections, cause
}

// judgesElections reports whether an election without a fault is a violation.
func (lab *laboratory) judgesElections() bool { return lab.fleet != nil && lab.o.judgesLiveness() }

// noteFault records the start of a fault.
func (lab *laboratory) noteFault(kind string) {
	lab.mu.Lock()
	defer lab.mu.Unlock()
	if causesElections(kind) {
		lab.terms.causes = append(lab.terms.causes, kind)
	}
}

// attributeElections waits until the cluster has settled, and accounts for the terms since its last call.
func (lab *laboratory) attributeElections(ctx context.Context) error {
	if !lab.judgesElections() {
		return nil
	}
	term, err := lab.c.term(ctx)
	if err != nil {
		return err
	}
	lab.mu.Lock()
	elections, cause := lab.terms.advance(term)
	lab.mu.Unlock()
	if elections > 0 {
		lab.result.Elections[cause] += elections
	}
	if cause == noFault {
		lab.wrong("election", fmt.Sprintf("the term rose from %d to %d without a fault that can cause an election", term-uint64(elections), term))
	}
	return nil
}

// compareElections prints the elections of two runs. It returns errFound if the current build has
// held more elections than the release.
func compareElections(w io.Writer, released, current result) error {
	if released.Resets == 0 || current.Resets == 0 {
		return errors.New("no connection was reset; the kernel needs CONFIG_INET_DIAG_DESTROY")
	}
	fmt.Fprintf(w, "\n%-16s %8s %8s\n", "elections under", electionBaseline, "current")
	var before, now, faults int
	for _, f := range linkFaults() {
		fmt.Fprintf(w, "%-16s %8d %8d", f.kind, released.Elections[f.kind], current.Elections[f.kind])
		if f.exempt != "" {
			fmt.Fprintf(w, "  not compared: %s\n", f.exempt)
			continue
		}
		fmt.Fprintln(w)
		before, now, faults = before+released.Elections[f.kind], now+current.Elections[f.kind], faults+current.Faults[f.kind]
	}
	fmt.Fprintf(w, "elections in %d compared faults: %d, and %d with release %s\n", faults, now, before, electionBaseline)
	if now > before {
		return errFound
	}
	return nil
}
