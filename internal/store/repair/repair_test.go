package repair_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/repair"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// thinKEK hides little.
type thinKEK struct{}

func (thinKEK) ID() string { return "test" }
func (thinKEK) Wrap(_ context.Context, plaintext, _ []byte) ([]byte, error) {
	out := slices.Clone(plaintext)
	for i := range out {
		out[i] ^= 0x5a
	}
	return append([]byte{0}, out...), nil // random bytes could pass for the head of an envelope
}
func (k thinKEK) Unwrap(ctx context.Context, wrapped, aad []byte) ([]byte, error) {
	plain, err := k.Wrap(ctx, wrapped[1:], aad)
	if err != nil {
		return nil, err
	}
	return plain[1:], nil
}

// member is a member that does not run.
type member struct {
	t      *testing.T
	fs     *vfs.MemFS
	ring   *seal.Keyring
	voters []uint64
	keeper *repair.Repairer
}

func newMember(t *testing.T, voters ...uint64) *member {
	t.Helper()
	m := &member{t: t, fs: vfs.NewMem(), voters: voters, keeper: repair.NewRepairer()}
	err := m.fs.MkdirAll("/data", 0o700)
	if root, e := m.fs.OpenDir("/"); e != nil || root.Sync() != nil {
		t.Fatal("the data directory cannot be synced")
	}
	if err == nil {
		m.ring, err = seal.CreateKeyring(m.fs, "/data", thinKEK{})
	}
	if err != nil {
		t.Fatal(err)
	}
	s, err := replica.Create(m.options(), replica.Bootstrap{Cluster: 7, Member: 1, Voters: voters}, m.build)
	if err == nil {
		err = s.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func (m *member) options() replica.StoreOptions {
	return replica.StoreOptions{FS: m.fs, Dir: "/data", Ring: m.ring, Logger: slog.New(slog.DiscardHandler)}
}

func (m *member) engine(dir string) (*storage.Engine, error) {
	return storage.Open(storage.Options{FS: m.fs, Dir: dir, Split: mvcc.Split, OnFatal: func(err error) { m.t.Error(err) }})
}

// build makes a state that has applied the first entry.
func (m *member) build(dir string) error {
	e, err := m.engine(dir)
	if err != nil {
		return err
	}
	var members []state.Member
	for _, id := range m.voters {
		members = append(members, state.Member{ID: id, PeerURLs: []string{fmt.Sprintf("https://m%d:2380", id)}})
	}
	err = state.Bootstrap(e, 7, members, state.MaxLevel, true)
	if err == nil {
		var machine *state.Machine
		if machine, err = state.Open(e, state.Options{}); err == nil {
			_, err = machine.Apply([]state.Entry{{Index: 1, Term: 1}})
			err = errors.Join(err, machine.Close())
		}
	}
	return errors.Join(err, e.Flush(), e.Close())
}

// open starts the member's state, and reports how it stands.
func (m *member) open() (applied uint64, stateless bool, err error) {
	m.t.Helper()
	s, err := replica.Open(m.options())
	if err != nil {
		m.t.Fatal(err)
	}
	defer s.Close()
	use := func(e *storage.Engine) (*state.Machine, error) { return state.Open(e, state.Options{}) }
	machine, stateless, err := m.keeper.Open(&repair.Start{
		Store: s, Use: use, Self: state.Member{ID: 1, PeerURLs: []string{"https://m1:2380"}}, Secure: true, Logger: slog.New(slog.DiscardHandler), Fail: func(err error) { m.t.Error(err) },
		Open: func() (*state.Machine, error) {
			e, err := m.engine(s.StateDir())
			if err != nil {
				return nil, err
			}
			machine, err := use(e)
			if err != nil {
				return nil, errors.Join(err, e.Close())
			}
			return machine, nil
		},
	})
	if err != nil {
		return 0, stateless, err
	}
	applied, e := machine.Applied(), machine.Engine()
	if err := errors.Join(machine.Close(), e.Close()); err != nil {
		m.t.Error(err)
	}
	return applied, stateless, nil
}

// stateFiles calls f with each file of the state.
func (m *member) stateFiles(f func(path string)) {
	m.t.Helper()
	dirs, err := m.fs.List("/data")
	if err != nil {
		m.t.Fatal(err)
	}
	for _, dir := range dirs {
		if !strings.HasPrefix(dir, "state-") {
			continue
		}
		names, err := m.fs.List("/data/" + dir)
		if err != nil {
			m.t.Fatal(err)
		}
		for _, name := range names {
			f("/data/" + dir + "/" + name)
		}
	}
}

// A member whose state is lost starts without one if there are others, whatever the engine says of what is left: it takes a manifest that
// lacks its end for that of an empty database.
func TestStateThatIsLost(t *testing.T) {
	t.Parallel()
	for what, lose := range map[string]func(m *member){
		"whole": func(*member) {},
		"empty": func(m *member) {
			m.stateFiles(func(path string) {
				if err := m.fs.Remove(path); err != nil {
					t.Fatal(err)
				}
			})
		},
		"older than the log": func(m *member) {
			m.stateFiles(func(path string) {
				if err := m.fs.Remove(path); err != nil {
					t.Fatal(err)
				}
			})
			s, err := replica.Open(m.options())
			if err != nil {
				t.Fatal(err)
			}
			e, err := m.engine(s.StateDir())
			if err == nil {
				err = errors.Join(state.Bootstrap(e, 7, []state.Member{{ID: 1, PeerURLs: []string{"https://m1:2380"}}}, state.MaxLevel, true), e.Flush(), e.Close())
			}
			if err = errors.Join(err, s.Close()); err != nil {
				t.Fatal(err)
			}
		},
	} {
		for _, voters := range [][]uint64{{1, 2, 3}, {1}} {
			m := newMember(t, voters...)
			lose(m)
			applied, stateless, err := m.open()
			whole, sole := what == "whole", len(voters) == 1
			switch {
			case whole && (err != nil || stateless || applied != 1):
				t.Errorf("%s, %d voters: at %d, without a state %v, %v", what, len(voters), applied, stateless, err)
			case !whole && !sole && (err != nil || !stateless):
				t.Errorf("%s, %d voters: it does not wait for a state of another member: %v", what, len(voters), err)
			case what == "empty" && sole && fault.From(err).Kind != fault.Corrupt:
				t.Errorf("%s, %d voters: it starts: %v", what, len(voters), err)
			}
		}
	}
}
