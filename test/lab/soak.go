package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/testutil/record"
)

const (
	soakSize = 3
	// survivor is the slot of the member that is never ended, so that what leaks adds up in it.
	survivor = 0
	// shortestSoak is the length from which a soak must be able to judge growth.
	shortestSoak = time.Hour
)

// soak is what -soak adds to a run: backups, rotations, loads that provoke leaks, and samples of the
// members' resources.
type soak struct {
	*laboratory
	began   time.Time
	chores  []*chore
	code    string // the file with the current backup recovery code
	rotated int    // the number of rotations

	samples      []soakSample
	stopSampling func()
}

// soakResult is what a soak has judged.
type soakResult struct {
	Minutes   float64 `json:"minutes"`
	Rotations int     `json:"rotations"`
	Restored  int     `json:"restored_keys"`
	Trends    int     `json:"trends"` // 0 if the run was too short
}

// startSoak schedules backups, and starts what outlasts the rounds. All of it ends with ctx.
func (lab *laboratory) startSoak(ctx context.Context, work *sync.WaitGroup) error {
	s := &soak{laboratory: lab, began: time.Now()}
	s.chores = s.newChores()
	if err := s.scheduleBackups(ctx); err != nil {
		return err
	}
	if err := s.holdWatchStreams(ctx, work); err != nil {
		return err
	}

	sampling, stop := context.WithCancel(ctx)
	var samplers sync.WaitGroup
	samplers.Go(func() { s.profile(sampling) })
	samplers.Go(func() {
		if err := s.sample(sampling); err != nil {
			s.wrong("laboratory", err.Error())
		}
	})
	work.Go(samplers.Wait)
	s.stopSampling = func() { stop(); samplers.Wait() }

	lab.soak = s
	return nil
}

// finish judges the soak after its last round. It ends all members.
func (s *soak) finish(ctx context.Context) error {
	s.stopSampling()
	r := &soakResult{Minutes: time.Since(s.began).Minutes()}
	s.result.Soak = r
	s.checkProgress()
	r.Trends = s.checkGrowth()

	for s.rotated < len(s.rotations()) { // a short run has not reached every kind
		if err := s.rotateNext(ctx); err != nil {
			return err
		}
	}
	r.Rotations = s.rotated
	if err := s.checkValues(ctx); err != nil {
		return err
	}
	if err := s.equal(ctx); err != nil {
		return err
	}
	return s.c.scope.Try(func() { r.Restored = s.checkRestore(ctx) })
}

// checkProgress requires that every load has mostly succeeded. Otherwise the run says little about it.
func (s *soak) checkProgress() {
	for _, c := range s.chores {
		s.say("%-20s %6d steps done, %5d not; last error: %.200v", c.name, c.done, c.failed, fmt.Sprint(c.lastError))
		if c.done <= c.failed {
			s.wrong("soak", c.name+" failed more often than not")
		}
	}
	if n := s.result.Operations; n["answered"] <= n["refused"]+n["unknown"] {
		s.wrong("soak", fmt.Sprint("requests failed more often than not: ", n))
	}
	for _, what := range []string{"linearizable reads", "leases", "blocking queries", "holders of locks judged", "revocations"} {
		if s.result.Judged[what] == 0 {
			s.wrong("soak", "the history has no "+what)
		}
	}
}

// checkGrowth judges the samples, and returns the number of trends.
func (s *soak) checkGrowth() int {
	trends, err := soakTrends(s.samples)
	switch {
	case err != nil && s.o.each == 0 && s.o.length >= shortestSoak:
		s.wrong("growth", err.Error())
	case err != nil:
		s.say("%v", err)
	}

	for _, trend := range trends {
		if trend.grew() {
			s.wrong("growth", trend.String())
		} else {
			s.say("steady: %v", trend)
		}
	}
	return len(trends)
}

// soakFigure reports a soak without violations for the reliability page.
func (r *result) soakFigure(t record.Logger) {
	verdict := "Resource usage stayed within its limits."
	if r.Soak.Trends == 0 {
		verdict = "The run was too short to judge resource usage."
	}
	if r.Soak.Minutes < 7*24*60 {
		verdict += " A full week has not been tested."
	}
	record.Figure(t, "soak", "In %.1f minutes with %d rotations, there was no violation in %d answered requests. A restore returned all %d remaining keys. %s",
		r.Soak.Minutes, r.Soak.Rotations, r.Operations["answered"], r.Soak.Restored, verdict)
}
