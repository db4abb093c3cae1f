package simulation

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/wire"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// This file checks that a repaired state behaves like an intact state. Members apply and sweep at
// different paces, so that their rows differ. If all members are repaired in the same wrong way, they
// still agree with each other, so they are compared with a model that is never repaired.

// pace determines the rows that are local to a member. Each start of the member draws a new pace.
type pace struct {
	batch      int           // entries per batch; 0 means as many as are committed
	applyDelay time.Duration // longest wait before a batch
	sweepRows  int
	sweepPause time.Duration
}

func (w *world) drawPace(seed uint64) pace {
	p := pace{applyDelay: w.plan.ApplyDelay}
	if !w.plan.Flips {
		return p
	}
	rng := rand.New(rand.NewPCG(seed, 79))
	if rng.IntN(2) == 0 {
		p.batch = 1
	} else {
		p.applyDelay = 200 * time.Millisecond
	}
	if rng.IntN(2) == 0 {
		p.sweepRows, p.sweepPause = 1+rng.IntN(200), length(rng, time.Second, time.Minute)
	}
	return p
}

// churnKeys is large enough for a counted index with several nodes.
const churnKeys = 2000

// churnSpace is not visible to the clients whose history is checked.
func (w *world) churnSpace() mvcc.SpaceID {
	return []mvcc.SpaceID{mvcc.SpaceCA, mvcc.SpaceSystem}[w.plan.Seed/2%2]
}

func churnKey(i int) []byte { return fmt.Appendf(nil, "churn/%04d", i) }

// churn writes and deletes many keys in bursts, and compacts their space.
func (c *client) churn() func() {
	w, space := c.w, c.w.churnSpace()
	return func() {
		defer c.again(5 * time.Second)
		m := c.member()
		if m == nil || !slices.ContainsFunc(w.members, (*member).sound) { // a write could stall a member; see needsRestore
			return
		}
		send := func(what string, f func(ctx context.Context, co *core.Core) (any, error)) {
			w.call(m, 10*time.Second, "churn: "+what, func(ctx context.Context, co *core.Core) (any, error) {
				_, err := f(ctx, co) // the result contains pointers, which would differ between traces
				return nil, err
			}, func(any, error) {})
		}
		switch c.rng.IntN(4) {
		case 0:
			from := c.rng.IntN(churnKeys)
			r := &state.Delete{Space: space, Span: storage.Span{Start: churnKey(from), End: churnKey(from + c.rng.IntN(churnKeys))}}
			send("delete", func(ctx context.Context, co *core.Core) (any, error) { return co.Delete(ctx, w.system, r) })
		case 1:
			r := &state.Compact{Space: space, Revision: max(m.core.Header(space).Revision-c.rng.Int64N(3), 1)}
			send("compact", func(ctx context.Context, co *core.Core) (any, error) {
				return co.Janitor.Compact(ctx, w.system, r, false)
			})
		default:
			next := c.rng.IntN(churnKeys)
			for range 1 + c.rng.IntN(6) {
				r := &state.Txn{Space: space}
				for range 100 {
					next = (next + 1) % churnKeys
					r.Success = append(r.Success, state.Op{Put: &state.Put{Space: space, Key: churnKey(next), Value: []byte(c.value())}})
				}
				send("put", func(ctx context.Context, co *core.Core) (any, error) { return co.Txn(ctx, w.system, r, false) })
			}
		}
	}
}

// openModel creates the model. It applies each committed entry once, and never sweeps or restarts.
func (w *world) openModel() (err error) {
	e, err := storage.Open(storage.Options{FS: vfs.NewMem(), Dir: "model", Split: mvcc.Split, CacheBytes: 1 << 20, MemTableBytes: 8 << 20, Logger: w.logger(w.members[0])})
	if err != nil {
		return err
	}
	if err = w.members[0].found(e, w.founders, true); err == nil {
		w.model, err = state.Open(e, state.Options{})
	}
	if err != nil {
		return errors.Join(err, e.Close())
	}
	return nil
}

// answers are the results of reads at one log index.
type answers struct {
	hash   [32]byte
	counts [16]int64 // of the keys from evenly spaced bounds on
}

func (a *answers) count(read func(mvcc.Query) (mvcc.Page, error)) error {
	for i := range a.counts {
		page, err := read(mvcc.Query{Span: storage.Span{Start: churnKey(i * churnKeys / len(a.counts))}, CountOnly: true})
		if err != nil {
			return err
		}
		a.counts[i] = page.Count
	}
	return nil
}

// advanceModel applies a committed entry to the model.
func (w *world) advanceModel(e *replica.Entry) {
	if _, err := w.model.Apply([]state.Entry{state.Entry(*e)}); err != nil {
		w.violate("the model cannot apply entry %d: %v", e.Index, err)
	} else if e.Index%w.plan.HashEvery == 0 {
		w.askModel()
	}
}

// askModel records the answers of the model at its current index.
func (w *world) askModel() {
	var a answers
	var err error
	if a.hash, err = w.model.Hash(); err == nil {
		err = a.count(func(q mvcc.Query) (mvcc.Page, error) { return w.model.Space(w.churnSpace()).Read(w.model.Engine(), q) })
	}
	if err != nil {
		w.violate("the model cannot be read: %v", err)
	}
	w.modelAnswers[w.model.Applied()] = a
}

// compareWithModel compares a member, whose state at index has the given hash, with the model.
func (w *world) compareWithModel(m *member, index uint64, hash [32]byte) {
	if _, ok := w.modelAnswers[index]; !ok { // the last comparison can be at any index
		w.askModel()
	}
	want := w.modelAnswers[index]
	got := answers{hash: hash}
	err := got.count(func(q mvcc.Query) (mvcc.Page, error) {
		return m.core.Range(context.Background(), w.system, core.RangeRequest{Space: w.churnSpace(), Query: q, Serializable: true})
	})
	switch {
	case got.hash != want.hash:
		w.violate("other keys than in the model: %s has the hash %x at entry %d, want %x", m.name(), got.hash[:8], index, want.hash[:8])
	case isDamage(err) && !m.sound():
	case err != nil || got.counts != want.counts:
		w.violate("other counts than in the model: %s counts %v (error: %v) at entry %d, want %v", m.name(), got.counts, err, index, want.counts)
	}
}

// needsRestore reports whether the repair is right to refuse. Only rows of the same log index can be
// joined, so a member that cannot apply entries anymore stops being a source when the others advance.
// Neither is an intact member a source if no other log continues its own.
func (w *world) needsRestore() bool {
	newest, outdated := uint64(0), false
	var corrupt []spot
	for _, m := range w.members {
		continues := func(x *member) bool { return x != m && x.store.CanReplayFrom(m.store.Last().Index) }
		switch {
		case !m.sound():
			corrupt = append(corrupt, spot{m: m})
		case slices.ContainsFunc(w.members, continues):
			return false
		default:
			outdated = true
		}
		newest = max(newest, m.applied)
	}
	return slices.ContainsFunc(w.members, func(m *member) bool { return m.behind && m.applied < newest }) || outdated && !w.covered(corrupt)
}

// compose implements replica.Options.Compose. A flipped bit makes the source of the rows change only
// at the end of a block, which is rarely within a small table. Every second assembly therefore acts
// as if the other members had many more unreadable rows.
func (m *member) compose(co *core.Core, rng *rand.Rand) func(context.Context, []uint64) (replica.Snapshot, uint64, error) {
	return func(ctx context.Context, others []uint64) (replica.Snapshot, uint64, error) {
		s, term, err := co.Pins.Compose(ctx, others)
		if err == nil {
			m.w.assemblies.Add(1)
		}
		stepper := m.stepper
		if err != nil || stepper == nil || len(others) < 2 || rng.IntN(2) == 0 {
			return s, term, err
		}
		return &spliced{s, ctx, stepper.Replica(), others, rng}, term, nil
	}
}

// spliced assembles a pinned state from pages that it truncates at random rows.
type spliced struct {
	replica.Snapshot
	ctx    context.Context
	peers  *replica.Replica
	others []uint64
	rng    *rand.Rand
}

// WriteTo implements replica.Snapshot.
func (s *spliced) WriteTo(w io.Writer) (int64, error) {
	var info state.SnapshotInfo
	var stream bytes.Buffer
	header, err := s.call("core/pin", nil)
	if err == nil {
		err = info.Decode(header)
	}
	if err == nil {
		err = info.Compose(&stream, func(after []byte) ([]byte, error) {
			page, err := s.call("core/page", after)
			return s.truncate(page), err
		})
	}
	if errors.Is(err, errUnreadable) { // the rows of this member are needed too
		return s.Snapshot.WriteTo(w)
	}
	if err != nil {
		return 0, err
	}
	return stream.WriteTo(w)
}

var errUnreadable = errors.New("no other member has answered")

// call calls the other members in turn, beginning with the member after the last that answered.
func (s *spliced) call(method string, rest []byte) ([]byte, error) {
	payload := append(binary.BigEndian.AppendUint64(nil, s.State().Applied), rest...)
	for range s.others {
		s.others = append(s.others[1:], s.others[0])
		if answer, err := s.peers.Call(s.ctx, s.others[0], method, payload); err == nil {
			return answer, nil
		}
	}
	return nil, errUnreadable
}

// truncate drops the end of a page. A cut is most likely in the first rows of a table.
func (s *spliced) truncate(page []byte) []byte {
	var key []byte
	for r, position := (wire.Reader{B: page}), 0; len(r.B) > 0; position++ {
		shared := r.Uvarint()
		key = append(key[:shared], r.Take(r.Uvarint())...)
		r.Take(r.Uvarint())
		if shared < 2 {
			position = 0
		}
		if key[0] != 0 && s.rng.IntN(4+position*position) == 0 {
			return page[:len(page)-len(r.B)]
		}
	}
	return page
}
