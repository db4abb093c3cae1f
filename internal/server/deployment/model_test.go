package deployment

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/testutil/sample"
)

// The model runs the real decisions against an abstract Raft. A host queries one peer per step, so
// any fault can occur between two responses, and between the last response and the action.

type modelCluster struct {
	id               uint64
	voters, learners map[uint64]string // names by member ID
	writes           uint64            // acknowledged
}

func (c modelCluster) clone() modelCluster {
	c.voters, c.learners = maps.Clone(c.voters), maps.Clone(c.learners)
	return c
}

type modelDisk struct {
	stage           stage
	attempt, member uint64
	cluster         *modelCluster
	known           modelCluster // what the member has applied
	forced          string
	forcing         bool // it has stopped, and queries the other hosts again as Host.Recover does
}

type modelHost struct {
	modelDisk
	name    string
	up, cut bool // hosts reach each other if cut is equal
	intent  string
	peers   []report // of the round in progress
}

type model struct {
	*rand.Rand
	size   int
	hosts  []*modelHost // an additional host has the name of another host, as after a rescheduled pod
	twin   string       // that name
	faulty bool
	force  config.ClusterForce
	flaw   string
	counts map[action]int
	err    error
}

func (m *model) failf(format string, args ...any) { m.err = cmp.Or(m.err, fmt.Errorf(format, args...)) }

func (m *model) where(match func(*modelHost) bool) []*modelHost {
	return slices.DeleteFunc(slices.Clone(m.hosts), func(h *modelHost) bool { return !match(h) })
}

func (h *modelHost) reaches(o *modelHost) bool { return o.up && !o.forcing && o.cut == h.cut }

// resolve returns the host that responds under a name, or nil. DNS may return either twin.
func (m *model) resolve(from *modelHost, name string) *modelHost {
	named := m.where(func(h *modelHost) bool { return h.name == name })
	if h := named[m.IntN(len(named))]; from.reaches(h) && (!m.faulty || m.IntN(20) > 0) {
		return h
	}
	return nil
}

// quorum returns the voters of c that match, if they are a majority.
func (m *model) quorum(c *modelCluster, match func(*modelHost) bool) []*modelHost {
	if found := m.where(func(h *modelHost) bool { return h.cluster == c && c.voters[h.member] != "" && match(h) }); len(found) > len(c.voters)/2 {
		return found
	}
	return nil
}

func anyHost(*modelHost) bool { return true }

// commit applies a change if h reaches a quorum. Unreachable members learn of it later.
func (m *model) commit(h *modelHost, change func(*modelCluster)) bool {
	quorum := m.quorum(h.cluster, h.reaches)
	if quorum != nil {
		change(h.cluster)
		for _, o := range quorum {
			o.known = h.cluster.clone()
		}
		h.known = h.cluster.clone()
	}
	return quorum != nil
}

func (m *model) view(h *modelHost) view {
	v := view{report: report{Name: h.name, Stage: h.stage}, force: m.force, forced: h.forced}
	if h.cluster == nil {
		v.Attempt, v.Intent = h.attempt, h.intent
		return v
	}
	v.voters, v.learners, v.stranded = slices.Collect(maps.Keys(h.known.voters)), len(h.known.learners), m.quorum(h.cluster, h.reaches) == nil
	v.Cluster, v.Member, v.Leader = h.cluster.id, h.member, !v.stranded && h.cluster.voters[h.member] != ""
	v.Voters = len(v.voters)
	v.Generation = generation(v.Cluster, slices.AppendSeq(slices.Clone(v.voters), maps.Keys(h.known.learners)))
	return v
}

func (h *modelHost) restart(disk modelDisk) { h.modelDisk, h.intent, h.peers = disk, "", nil }

// run performs one step of a host.
func (m *model) run(h *modelHost) {
	others := slices.DeleteFunc(slices.Clone(m.hosts[:m.size]), func(o *modelHost) bool { return o.name == h.name })
	switch {
	case !h.up:
	case h.cluster != nil && !h.forcing && m.IntN(3) == 0:
		m.replicate(h)
	case len(h.peers) < len(others):
		r := report{Name: others[len(h.peers)].name}
		if o := m.resolve(h, r.Name); o != nil {
			r = m.view(o).report
		} else if m.flaw == "silence is consent" {
			r.Stage, r.Intent, r.Attempt = stageEmpty, "fresh", h.attempt
		}
		h.peers = append(h.peers, r)
	case h.cluster != nil:
		v := m.view(h)
		v.stranded = v.stranded || h.forcing
		next := decideMember(v, h.peers)
		forces := next.action == actForce
		if forces != h.forcing {
			next = step{}
		}
		h.forcing = forces && !h.forcing
		m.act(h, next)
	default:
		h.intent = ""
		next := decideEmpty(m.view(h).report, h.peers)
		if next.action == actCheck {
			h.intent = "fresh"
			next = decideEmpty(m.view(h).report, h.peers)
		}
		m.act(h, next)
	}
}

func (m *model) act(h *modelHost, next step) {
	h.peers = nil
	m.counts[next.action]++
	switch next.action {
	case actCommit:
		h.attempt = cmp.Or(next.attempt, m.Uint64())
	case actBootstrap:
		h.member, h.stage = m.Uint64(), stageForming
		h.cluster = &modelCluster{id: h.attempt, voters: map[uint64]string{h.member: h.name}, learners: map[uint64]string{}}
		if h.known = h.cluster.clone(); m.flaw == "the founder serves at once" {
			h.stage = stageServing
		}
	case actJoin:
		m.join(h, m.resolve(h, next.peer))
	case actAdvance:
		if h.stage = next.stage; m.flaw == "there is no stage complete" {
			h.stage = stageServing
		}
	case actDiscard:
		if h.known.writes > 0 {
			m.failf("%s discards acknowledged writes", h.name)
		}
		h.restart(modelDisk{stage: stageEmpty})
	case actForce:
		if m.quorum(h.cluster, func(o *modelHost) bool { return o != h }) != nil {
			m.failf("%s forces a cluster although the other members have a quorum", h.name)
		}
		h.forced = m.force.Generation
		*h.cluster = modelCluster{h.cluster.id, map[uint64]string{h.member: h.name}, map[uint64]string{}, h.known.writes}
		h.known = h.cluster.clone()
	}
}

func (m *model) join(h, via *modelHost) {
	if via == nil || via.cluster == nil || m.resolve(via, h.name) != h ||
		len(m.where(func(o *modelHost) bool { return o.name == h.name && o.cluster == via.cluster && via.reaches(o) })) > 0 {
		return
	}
	id := m.Uint64()
	added := m.commit(via, func(c *modelCluster) {
		maps.DeleteFunc(c.learners, func(_ uint64, name string) bool { return name == h.name })
		c.learners[id] = h.name
	})
	if added && (!m.faulty || m.IntN(5) > 0) { // otherwise, the response is lost
		h.cluster, h.member, h.stage, h.known = via.cluster, id, via.stage, via.known.clone()
		h.known.writes = 0
	}
}

// replicate lets a member catch up, learn of its removal, be promoted, or acknowledge a write.
func (m *model) replicate(h *modelHost) {
	switch c := h.cluster; {
	case m.quorum(c, h.reaches) == nil:
	case c.learners[h.member] != "":
		m.commit(h, func(c *modelCluster) {
			maps.DeleteFunc(c.voters, func(_ uint64, name string) bool { return name == h.name })
			delete(c.learners, h.member)
			c.voters[h.member] = h.name
		})
	case c.voters[h.member] == "":
		h.restart(modelDisk{stage: stageReserved})
	case h.stage != stageServing:
		h.known = c.clone()
	default:
		m.commit(h, func(c *modelCluster) { c.writes++ })
		for _, o := range m.where(func(o *modelHost) bool { return o.cluster != c && o.known.writes > 0 }) {
			if o.name != m.twin || m.quorum(o.cluster, anyHost) != nil { // an empty twin can hide a last copy
				m.failf("%s accepts a write while %s has the writes of another cluster", h.name, o.name)
			}
		}
	}
}

func (m *model) fault(h *modelHost) {
	switch m.IntN(10) {
	case 0:
		h.restart(h.modelDisk)
		h.up = false
	case 1:
		h.cut = true
	case 2, 3:
		h.restart(modelDisk{stage: stageEmpty})
	case 4: // the operator declares a recovery, needed or not, and leaves it in the file
		if h.cluster != nil && m.twin == "" {
			m.force = config.ClusterForce{Survivor: h.name, Generation: m.view(h).Generation}
		}
	default:
		h.up, h.cut = true, false
	}
}

// settle runs without faults, and reports whether all hosts serve as the voters of one cluster.
func (m *model) settle() bool {
	for range 400 * m.size * m.size {
		m.run(m.hosts[m.IntN(m.size)])
		c := m.hosts[0].cluster
		if c != nil && len(c.voters) == m.size && len(m.quorum(c, func(h *modelHost) bool { return h.stage == stageServing })) == m.size {
			return true
		}
	}
	return false
}

func runModel(seed uint64, flaw string, counts map[action]int) error {
	m := &model{Rand: rand.New(rand.NewPCG(seed, 0)), size: []int{3, 3, 3, 3, 5, 2, 1}[seed%7], faulty: true, flaw: flaw, counts: counts}
	for i := range m.size {
		m.hosts = append(m.hosts, &modelHost{modelDisk: modelDisk{stage: stageEmpty}, name: fmt.Sprint("m", i), up: m.IntN(4) > 0})
	}
	if m.size >= 3 && m.IntN(3) == 0 {
		m.twin = m.hosts[m.IntN(2)].name
		m.hosts = append(m.hosts, &modelHost{modelDisk: modelDisk{stage: stageEmpty}, name: m.twin, up: m.IntN(2) > 0})
	}
	for steps, calm := m.IntN(100*m.size*m.size), 2+m.IntN(10*m.size); steps > 0; steps-- {
		if h := m.hosts[m.IntN(len(m.hosts))]; m.IntN(calm) == 0 {
			m.fault(h)
		} else {
			m.run(h)
		}
	}
	if m.twin != "" { // twins may block each other until an operator intervenes
		return m.err
	}
	m.faulty = false
	for _, h := range m.hosts {
		h.up, h.cut = true, false
	}
	if m.settle() {
		return m.err
	}
	// Only a cluster that may have served, and has lost a majority of its disks, needs an operator.
	survivors := m.where(func(h *modelHost) bool {
		return h.cluster != nil && h.stage != stageForming && m.quorum(h.cluster, anyHost) == nil
	})
	if len(survivors) > 0 {
		m.force = config.ClusterForce{Survivor: survivors[0].name, Generation: m.view(survivors[0]).Generation}
		for _, h := range m.where(func(h *modelHost) bool { return h != survivors[0] }) {
			h.restart(modelDisk{stage: stageEmpty})
		}
	}
	if !m.settle() {
		for _, h := range m.hosts {
			m.err = errors.Join(m.err, fmt.Errorf("stuck: %+v", m.view(h)))
		}
	}
	return m.err
}

func TestModelKeepsOneClusterAndRecovers(t *testing.T) {
	t.Parallel()
	seeds, counts := 0, map[action]int{}
	for seed := range sample.Seeds(sample.Pick(3000, 50_000)) {
		if err := runModel(seed, "", counts); err != nil {
			t.Fatalf("seed %d: %v\nrerun: %s=%[1]d go test -count=1 -v -run '^%[4]s$' ./internal/server/deployment", seed, err, sample.SeedVariable, t.Name())
		}
		seeds++
	}

	t.Logf("%d seeds: %d bootstraps, %d join requests, %d discarded members, %d forced recoveries", seeds, counts[actBootstrap], counts[actJoin], counts[actDiscard], counts[actForce])
	if counts[actDiscard] == 0 || counts[actForce] == 0 {
		t.Error("the seeds do not reach every action")
	}
}

func TestModelFindsFlawedProtocols(t *testing.T) {
	t.Parallel()
	for _, flaw := range []string{"silence is consent", "the founder serves at once", "there is no stage complete"} {
		for seed := uint64(0); ; seed++ {
			if err := runModel(seed, flaw, map[action]int{}); err != nil && !strings.HasPrefix(err.Error(), "stuck") {
				t.Logf("if %s, seed %d fails: %v", flaw, seed, err)
				break
			}
			if seed == 20_000 {
				t.Fatalf("no seed fails if %s", flaw)
			}
		}
	}
}
