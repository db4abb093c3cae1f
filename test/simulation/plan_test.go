package simulation

import (
	"math/rand/v2"
	"time"

	"holdfast.dev/holdfast/internal/store/state"
)

// plan has all parameters of a simulation. It comes from a seed, or from a schedule to which a seed was reduced.
type plan struct {
	Seed     uint64
	Duration time.Duration
	Members  int
	Level    uint32 // feature level of the new cluster
	Upgraded bool   // members know one level less until they are started again, and the level waits
	Knows    uint32 // the highest that the members know
	Sealed   bool   // the storage engine works on the sealed file system
	Flips    bool   // bits of states flip all the time
	Coarse   bool   // what arrives is handled at once
	Clients  []string
	Faults   []scheduled

	RaiseTraps bool // members crash around the raise to state.LargeValueLevel

	Heartbeat, Election, Beat                  time.Duration
	NetDelay, DiskDelay, TurnDelay, ApplyDelay time.Duration
	Pause                                      time.Duration // of a client between operations, on average
	SegmentBytes                               int64
	KeepEntries, FlushEntries, HashEvery       uint64
	KeepRevisions, ReserveBytes                int64
	Checkpoint, Scrub                          time.Duration
}

// scheduled is one fault that will happen.
type scheduled struct {
	At   time.Duration
	Kind string
	Arg  uint64 // what is drawn for it: which member, how long, how much
}

// planOf draws a plan. Everything about it follows from the seed.
func planOf(seed uint64) plan {
	rng := rand.New(rand.NewPCG(seed, 2))
	pick := func(n int) int { return rng.IntN(n) }
	p := plan{
		Seed: seed, Duration: 30 * time.Minute, Members: []int{3, 3, 3, 3, 5, 1}[pick(6)], Level: 2,
		Sealed: pick(4) == 0, Coarse: pick(4) > 0, Heartbeat: time.Second, Election: 5 * time.Second, Beat: time.Second,
		NetDelay:  []time.Duration{time.Millisecond, 5 * time.Millisecond, 50 * time.Millisecond}[pick(3)],
		DiskDelay: []time.Duration{time.Millisecond, 4 * time.Millisecond, 30 * time.Millisecond}[pick(3)],
		TurnDelay: 100 * time.Microsecond, ApplyDelay: []time.Duration{time.Millisecond, 10 * time.Millisecond}[pick(2)],
		Pause: 3 * time.Second, SegmentBytes: 32 << 10, KeepEntries: uint64(5 + pick(60)), FlushEntries: uint64(5 + pick(60)),
		HashEvery: 250, ReserveBytes: 100 << 10, Checkpoint: []time.Duration{0, 5 * time.Second}[pick(2)], Scrub: 5 * time.Minute,
	}
	if pick(3) == 0 {
		p.Level = 1
	}
	p.Upgraded, p.RaiseTraps = seed%3 == 0, seed%4 == 1
	p.Clients = []string{"whole"}
	kinds := []string{"register", "set", "lease", "lock", "some", "compact", "consul", "blocking", "revocable", "user"}
	rng.Shuffle(len(kinds), func(i, k int) { kinds[i], kinds[k] = kinds[k], kinds[i] })
	p.Clients = append(p.Clients, kinds[:4+pick(3)]...)
	p.Clients = append(p.Clients, "register", "admin")
	p.Faults = faultsOf(rand.New(rand.NewPCG(seed, 4)), p.Duration)
	rng = rand.New(rand.NewPCG(seed, 5))
	p.Knows = state.MaxLevel
	if !p.Upgraded && rng.IntN(3) == 0 {
		p.Knows = 2
	}
	if p.Knows >= state.AccessLevel && seed%4 == 0 {
		p.Clients = append(p.Clients, "subject")
	}
	for range rng.IntN(4) {
		p.Faults = append(p.Faults, scheduled{length(rng, 10*time.Second, p.Duration-time.Minute), "poison", rng.Uint64()})
	}
	p.Faults = append(p.Faults, rebirths(rand.New(rand.NewPCG(seed, 6)), p.Duration)...)
	p.Faults = append(p.Faults, flipsOf(rand.New(rand.NewPCG(seed, 7)), p.Duration)...)
	p.Faults = append(p.Faults, evidenceFaults(rand.New(rand.NewPCG(seed, 9)), p.Duration)...)
	return p
}

// seedPlan returns the plan of a seed, with or without continuous bit flips.
func seedPlan(seed uint64, flips bool) plan {
	if flips {
		return flippingPlan(seed)
	}
	return planOf(seed)
}
