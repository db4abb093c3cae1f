package failover

import (
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

var rewrite = flag.Bool("rewrite", false, "write the diagram of docs/development/failover.md instead of comparing it")

// examples has the files of a directory in each phase.
var examples = map[Phase]files{
	Copying:    {following: true},
	Following:  {following: true, copied: true},
	Fencing:    {following: true, copied: true, requested: true},
	Diverged:   {following: true, copied: true, requested: true, diverged: true},
	Converting: {following: true, copied: true, diverged: true, converted: true},
	Promoted:   {promoted: true},
	Settled:    {promoted: true, settled: true},
	Primary:    {},
	Superseded: {promoted: true, settled: true, superseded: true},
	Abandoned:  {promoted: true, superseded: true, abandoned: true},
	Salvaged:   {superseded: true, salvaged: true},
}

var (
	events        = []Event{Withdraw, Promote, PromoteLost, Start, RollBack, Abandon, Salvage}
	standbyPhases = []Phase{Following, Fencing, Diverged}
	memberPhases  = []Phase{Primary, Promoted, Settled, Superseded, Abandoned, Salvaged}
)

func TestPhaseOf(t *testing.T) {
	t.Parallel()
	for want, f := range examples {
		if got := phaseOf(f); got != want {
			t.Errorf("phaseOf(%+v) = %s, want %s", f, got, want)
		}
	}
}

type transition struct {
	to      Phase
	effects []Effect
}

// TestTransitions compares the result for every phase and event with a table. Earlier releases
// recover from a crash only if the effects keep this order.
func TestTransitions(t *testing.T) {
	t.Parallel()
	var (
		promote  = transition{Promoted, []Effect{StoreLineage, RemoveFormer, ConvertState, RecordOrigin, RemoveFollowing, RemoveNotes}}
		lost     = transition{Promoted, []Effect{NameFailover, StoreLineage, StoreFormer, ConvertState, RecordOrigin, RemoveFollowing, RemoveNotes}}
		resume   = transition{Promoted, []Effect{StoreLineage, ConvertState, RecordOrigin, RemoveFollowing, RemoveNotes}}
		salvage  = transition{Salvaged, []Effect{RemoveFormer, ConvertState, RecordOrigin, RemoveFollowing, RemoveNotes}}
		start    = transition{Promoted, []Effect{ConfirmReadOnly, StartMember, ConfirmReadOnly}}
		rollBack = transition{Copying, []Effect{SetAside, MakeWritable}}
	)
	table := map[Phase]map[Event]transition{
		Following:  {Promote: promote, PromoteLost: lost, RollBack: rollBack, Salvage: salvage},
		Fencing:    {Withdraw: {to: Following}, Promote: promote, PromoteLost: lost, RollBack: rollBack, Salvage: salvage},
		Diverged:   {Promote: promote, PromoteLost: lost, RollBack: rollBack, Salvage: salvage},
		Converting: {Promote: resume, PromoteLost: resume, RollBack: rollBack, Salvage: {Abandoned, []Effect{MarkAbandoned, ConvertState, RecordOrigin, RemoveFollowing, RemoveNotes}}},
		Promoted:   {Start: start, RollBack: rollBack, Abandon: {to: Abandoned}},
		Settled:    {Abandon: {to: Abandoned}},
		Abandoned:  {Salvage: {to: Abandoned}},
		Salvaged:   {Salvage: {to: Salvaged}},
	}
	for p := range examples {
		for _, e := range events {
			want := table[p][e]
			if to, effects := next(p, e); to != want.to || !slices.Equal(effects, want.effects) {
				t.Errorf("next(%s, %s) = %q, %v; want %q, %v", p, e, to, effects, want.to, want.effects)
			}
			if want.to == "" && p.Apply(e, nil) == nil {
				t.Errorf("%s accepts the event %s, want an error", p, e)
			}
		}
	}
}

// site models a standby's directory and the cluster that it follows. TestStandbyCutOff checks the
// same crash points on a real directory.
type site struct {
	files
	lineage, former, origin bool // the files of these effects exist
	failoverID              int  // increases with each new ID
	writable                bool // the previous cluster accepts writes
}

var errCrash = errors.New("crash")

// run applies e to s, and crashes after the given number of effects.
func (s *site) run(e Event, effects int) error {
	steps := Steps{}
	for effect, do := range map[Effect]func(){
		NameFailover:    func() { s.failoverID++ },
		StoreLineage:    func() { s.lineage, s.promoted = true, true },
		StoreFormer:     func() { s.former = true },
		RemoveFormer:    func() { s.former = false },
		MarkAbandoned:   func() { s.abandoned = true },
		ConvertState:    func() { s.converted = true },
		RecordOrigin:    func() { s.origin, s.salvaged = true, e == Salvage && !s.lineage },
		RemoveFollowing: func() { s.following = false },
		RemoveNotes:     func() { s.requested, s.diverged = false, false },
		ConfirmReadOnly: func() {},
		StartMember:     func() {},
		SetAside:        func() { *s = site{files: examples[Copying], writable: s.writable} },
		MakeWritable:    func() { s.writable = true },
	} {
		steps[effect] = func() error {
			if effects--; effects < 0 {
				return errCrash
			}
			do()
			return nil
		}
	}
	return phaseOf(s.files).Apply(e, steps)
}

// crashes calls visit with the directory that each transition leaves at each crash point.
func crashes(visit func(from Phase, e Event, done int, s site)) {
	for from, f := range examples {
		for _, e := range events {
			_, effects := next(from, e)
			for done := range len(effects) + min(len(effects), 1) {
				// An earlier attempt of the other kind may have left layout.Former behind.
				s := site{files: f, former: (e == PromoteLost) == (from == Converting) && e != Salvage, writable: e == PromoteLost}
				s.run(e, done)
				visit(from, e, done, s)
			}
		}
	}
}

func TestCrashAtEveryEffect(t *testing.T) {
	t.Parallel()
	crashes(func(from Phase, e Event, done int, s site) {
		at := fmt.Sprintf("%s, %s, after %d effects", from, e, done)
		to, effects := next(from, e)
		got, id := phaseOf(s.files), s.failoverID
		if got != to && (done == len(effects) || got != from && got != Converting) {
			t.Fatalf("%s: the phase is %s, want %s, or an earlier phase from which to continue", at, got, to)
		}
		if got != to {
			to, _ = next(got, e)
			if err := s.run(e, len(effects)); err != nil || phaseOf(s.files) != to {
				t.Fatalf("%s: the repetition ends in %s with error %v, want %s", at, phaseOf(s.files), err, to)
			}
		}
		if got == Converting && s.failoverID != id {
			t.Errorf("%s: the repetition has drawn a new ID, want the ID of the interrupted failover", at)
		}
		if slices.Contains(effects, RemoveFollowing) && (!s.converted || !s.origin || s.lineage != (e != Salvage) || s.former != (e == PromoteLost)) {
			t.Errorf("%s: got the member %+v, want a complete member that fences only after %s", at, s, PromoteLost)
		}
	})
}

func TestNoCrashLeavesTwoWritableClusters(t *testing.T) {
	t.Parallel()
	crashes(func(from Phase, e Event, done int, s site) {
		if p := phaseOf(s.files); s.writable && !s.former && (p == Converting || p == Promoted) {
			t.Errorf("%s, %s, after %d effects: a restart in %s would serve beside the previous cluster, want it read-only or fenced", from, e, done, p)
		}
	})
}

// diagram draws every change of phase. An arrow that all phases of a group share starts at the group.
func diagram() string {
	type arrow struct {
		to    Phase
		label string
	}
	sources := map[arrow][]Phase{}
	add := func(from Phase, a arrow) {
		if a.to != "" && a.to != from && !slices.Contains(sources[a], from) {
			sources[a] = append(sources[a], from)
		}
	}
	for p := range examples {
		for _, e := range events {
			to, _ := next(p, e)
			add(p, arrow{to, string(e)})
		}
	}
	crashes(func(from Phase, e Event, _ int, s site) {
		if to, _ := next(from, e); phaseOf(s.files) != to {
			add(from, arrow{phaseOf(s.files), "crash"})
		}
	})
	groups := map[Phase][]Phase{"Standby": standbyPhases, "Member": memberPhases}
	labels := map[string][]string{}
	for a, from := range sources {
		for name, group := range groups {
			if others := slices.DeleteFunc(slices.Clone(from), func(p Phase) bool { return slices.Contains(group, p) }); len(others)+len(group) == len(from) {
				from = append(others, name)
			}
		}
		for _, p := range from {
			line := fmt.Sprintf("%s --> %s", p, a.to)
			labels[line] = append(labels[line], a.label)
		}
	}
	text := "stateDiagram-v2\n"
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		text += fmt.Sprintf("    state %s {\n", name)
		for _, p := range groups[name] {
			text += fmt.Sprintf("        %s\n", p)
		}
		text += "    }\n"
	}
	for _, line := range slices.Sorted(maps.Keys(labels)) {
		text += fmt.Sprintf("    %s: %s\n", line, strings.Join(slices.Sorted(slices.Values(labels[line])), ", "))
	}
	return text
}

func TestPage(t *testing.T) {
	t.Parallel()
	const page = "../../../docs/development/failover.md"
	text, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(text), "```mermaid\n")
	got, after, _ := strings.Cut(rest, "```")
	if *rewrite {
		if err := os.WriteFile(page, []byte(before+"```mermaid\n"+diagram()+"```"+after), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if got != diagram() {
		t.Errorf("%s has another diagram, want this result of `make docs`:\n%s", page, diagram())
	}
	for p := range examples {
		if !strings.Contains(after, "| "+string(p)+" |") {
			t.Errorf("%s does not describe the phase %s, want a row for it", page, p)
		}
	}
}
