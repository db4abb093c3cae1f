package main

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// miss records a target that earlier code missed, after its rounds have been replaced.
type miss struct {
	Workload string `json:"workload"`
	Row      string `json:"row"`
	Commit   string `json:"commit"`
	Figures  string `json:"figures"`
	// Fix is the commit that fixed the miss. A contributor adds it by hand.
	Fix string `json:"fix,omitempty"`
}

// merge adds the runs of later to the published results. Rounds of the same code accumulate. A run
// of other code replaces the rounds of the workloads that it completed, and their misses are kept.
func (r *results) merge(later results) error {
	switch {
	case slices.ContainsFunc(later.Runs, func(run runInfo) bool { return run.Shortened }):
		return errors.New("a shortened trial cannot be published")
	case later.Keys < r.Keys || later.CompactInterval < r.CompactInterval:
		return fmt.Errorf("a smaller run cannot replace one with -keys %d -compact-interval %v", r.Keys, r.CompactInterval)
	case later.Keys != r.Keys || later.CompactInterval != r.CompactInterval: // the rounds are not comparable
		for _, w := range r.workloads() {
			if len(r.samples(w.name, holdfast)) > 0 && len(later.samples(w.name, holdfast)) == 0 {
				return fmt.Errorf("a run with a larger -keys or -compact-interval must also measure %s", w.name)
			}
			r.retire(w, func(sample) bool { return true })
		}
		r.Keys, r.CompactInterval = later.Keys, later.CompactInterval
	}
	for _, run := range later.Runs {
		added := later.only(func(s sample) bool { return s.Run == run.Started })
		if err := r.add(run, added); err != nil {
			return err
		}
	}
	r.Runs = slices.DeleteFunc(r.Runs, func(run runInfo) bool {
		return !slices.ContainsFunc(r.Samples, func(s sample) bool { return s.Run == run.Started })
	})
	return nil
}

// add adds the samples of one run. Adding a run again changes nothing.
func (r *results) add(run runInfo, added *results) error {
	if r.run(run.Started).Started != "" {
		return nil
	}
	otherCode := func(s sample) bool { return r.run(s.Run).Code != run.Code }
	for _, w := range r.workloads() {
		if len(added.samples(w.name, holdfast)) == 0 {
			// The rival's rounds would be compared with Holdfast's rounds of another day.
			if slices.ContainsFunc(r.samples(w.name, holdfast), otherCode) {
				added = added.only(func(s sample) bool { return s.Workload != w.name || s.Problem != "" })
			}
			continue
		}
		if slices.ContainsFunc(r.samples(w.name, holdfast), func(s sample) bool { return otherCode(s) && s.Run > run.Started }) {
			return fmt.Errorf("a later run has measured %s on other code", w.name)
		}
		r.retire(w, otherCode)
	}
	r.Runs, r.Samples = append(r.Runs, run), append(r.Samples, added.Samples...)
	return nil
}

// retire removes the selected samples of a workload, and records the targets that they missed.
func (r *results) retire(w workload, selected func(sample) bool) {
	matches := func(s sample) bool { return s.Workload == w.name && selected(s) }
	old := r.only(matches)
	ours, theirs := old.samples(w.name, holdfast), old.samples(w.name, w.rival)
	for _, row := range w.rows {
		if v := old.roundsVerdict(w, row); v == "" || v == met || v == notMeasured {
			continue
		}
		figures := ours.spread(row.metric)
		if len(theirs) > 0 {
			figures += " against " + theirs.spread(row.metric)
		}
		commit, _, _ := strings.Cut(r.run(ours[0].Run).condition("Holdfast"), ",")
		r.Misses = append(r.Misses, miss{Workload: w.name, Row: row.label, Commit: strings.TrimPrefix(commit, "commit "), Figures: figures})
	}
	r.Samples = slices.DeleteFunc(r.Samples, matches)
}

// only returns a copy of the results with the selected samples.
func (r *results) only(selected func(sample) bool) *results {
	part := *r
	part.Samples = slices.DeleteFunc(slices.Clone(r.Samples), func(s sample) bool { return !selected(s) })
	return &part
}

// run returns the zero value if no run has that start.
func (r *results) run(started string) runInfo {
	if i := slices.IndexFunc(r.Runs, func(run runInfo) bool { return run.Started == started }); i >= 0 {
		return r.Runs[i]
	}
	return runInfo{}
}
