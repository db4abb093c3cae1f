package node

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Standby is the data directory of a standby: the state of another cluster, sealed with a key of this host, which is kept up to date with
// that cluster's log. TakeOver turns it into the first member of a new cluster. One goroutine uses it; its notes, the checks, ServeMetrics and
// Broken are for others too.
type Standby struct {
	n       *filledMember
	f       following
	loaded  *restore.Loaded // the secrets of the state
	engine  *storage.Engine // nil: there is no state yet
	machine *state.Machine
	applied state.Position // the newest entry
	taken   bool           // TakeOver may have changed the state, and has not ended
	opened  sync.RWMutex   // held while machine changes, and by others who read from it
	broken  chan error     // the first fault of the storage engine
	boxes   *seal.Boxes    // the cluster secrets, for those who hold opened

	noting sync.Mutex
	notes  standbyNotes

	ports         sync.Mutex // held while the member's ports are opened or closed
	servesMetrics bool
}

// following is a sealed file. While it exists, the data directory belongs to a standby and not to a member.
type following struct {
	Identity string             `json:"identity"` // age's secret key, for which the followed cluster encrypts
	Signer   []byte             `json:"signer,omitempty"`
	From     Former             `json:"from"` // where the cluster is
	Info     backupfile.Info    `json:"info"`
	Secrets  backupfile.Secrets `json:"secrets"`
}

// ErrIsMember means that the data directory belongs to a member, perhaps to a standby that has taken over.
var ErrIsMember = fault.New(fault.Conflict, "the data directory already holds a member")

// ErrNoStandby means that the data directory is empty.
var ErrNoStandby = fault.New(fault.NotFound, "there is no standby in the data directory")

var errIsStandby = fault.New(fault.Conflict, "the data directory belongs to a standby of another cluster")

// refuseStandby refuses to start a member in the directory of a standby.
func (d *disk) refuseStandby() error {
	_, there, err := d.data.Load(datadir.StandbyName)
	if err != nil || !there {
		return err
	}
	return errIsStandby.WithHint("to start the standby, use `holdfast follow`. To fail over to it, run `holdfast follow take-over`. " +
		"To add this host to a cluster as a member, move the directory away and start `holdfast server --join-file TOKEN`")
}

// HoldsStandby reports whether dir is the data directory of a standby, which may run.
func HoldsStandby(dir string) (bool, error) {
	_, err := os.Stat(filepath.Join(dir, datadir.SealedFiles, datadir.StandbyName))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// OpenStandby opens the data directory of a standby, or makes it. from is the cluster to follow; nil: the one that was followed before.
func OpenStandby(c *config.Config, env Env, from *Former) (*Standby, error) {
	own := *c // it becomes that of a member later
	deriveServer(&own)
	data, err := datadir.Open(&own, env.DataDir())
	if err != nil {
		return nil, err
	}
	s := &Standby{n: newFilledMember(&own, env, data), broken: make(chan error, 1)}
	s.n.disk.fail = func(err error) {
		env.Log.Error("the standby cannot go on", "error", err)
		select {
		case s.broken <- err:
		default:
		}
	}
	if err := s.open(from); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Standby) open(from *Former) error {
	n := s.n
	there, err := n.disk.data.LoadJSON(datadir.StandbyName, &s.f)
	switch {
	case err != nil:
		return err
	case there:
	case !n.disk.data.Fresh():
		return ErrIsMember.WithHint("choose an empty one: %s was not changed", n.disk.data.Root())
	case from == nil:
		return ErrNoStandby.WithHint("start one: holdfast follow --data-dir %s", n.disk.data.Root())
	default:
		if err := from.checkFiles(n.disk.env); err != nil { // later the standby waits for them: it can still take over
			return err
		}
		if s.f.Identity, err = backupfile.NewIdentity(); err != nil {
			return err
		}
	}
	if from != nil {
		s.f.From = *from
		if err := n.disk.data.StoreJSON(datadir.StandbyName, &s.f); err != nil {
			return err
		}
	}
	if err := s.openNotes(from); err != nil {
		return err
	}
	if n.disk.data.Fresh() {
		return nil
	}
	if n.disk.store, err = replica.Open(replica.StoreOptions{FS: n.disk.env.FS, Dir: n.disk.data.Root(), Ring: n.disk.data.Ring(), Logger: n.disk.env.Log, SegmentBytes: 1 << 20}); err != nil { // nothing is written to this log
		return err
	}
	if s.f.Info.Cluster == 0 {
		return nil // the first state was being written
	}
	return s.openState()
}

// openState opens the state that the directory holds.
func (s *Standby) openState() error {
	s.loaded = &restore.Loaded{Secrets: s.f.Secrets}
	o, err := s.loaded.Options()
	if err != nil {
		return err
	}
	e, err := s.n.disk.openEngine(s.n.disk.store.StateDir())
	if err != nil {
		return err
	}
	m, err := state.Open(e, o)
	if err != nil {
		return errors.Join(err, e.Close())
	}
	head, err := m.Head()
	if err != nil {
		return errors.Join(err, m.Close(), e.Close())
	}
	s.opened.Lock()
	defer s.opened.Unlock()
	if s.boxes, err = s.loaded.Keys(); err != nil {
		return errors.Join(err, m.Close(), e.Close())
	}
	s.applied = head.Position
	s.engine, s.machine, s.taken = e, m, m.ClusterID() == s.n.disk.store.Cluster()
	return nil
}

// Interrupted reports whether TakeOver has to be called again before anything else. There is no way back then.
func (s *Standby) Interrupted() bool { return s.taken }

// Former returns what an interrupted TakeOver was given.
func (s *Standby) Former() (*Former, error) {
	f := new(Former)
	if ok, err := s.n.disk.data.LoadJSON(formerName, f); err != nil || !ok {
		return nil, err
	}
	return f, nil
}

func (s *Standby) closeState() error {
	if s.engine == nil {
		return nil
	}
	s.opened.Lock()
	defer s.opened.Unlock()
	var err error
	if s.machine != nil {
		err = s.machine.Close()
	}
	err = errors.Join(err, s.engine.Close())
	s.engine, s.machine = nil, nil
	return err
}

// Recipient returns the public key for which the followed cluster has to encrypt.
func (s *Standby) Recipient() (string, error) {
	_, recipient, err := backupfile.IdentityKeys(s.f.Identity)
	return recipient, err
}

// keys opens what the cluster sends. Whoever sent the first state signs everything that follows, until it names its successor.
func (s *Standby) keys() (backupfile.Keys, error) {
	k, _, err := backupfile.IdentityKeys(s.f.Identity)
	k.Signer, k.Successors = s.f.Signer, true
	k.AnySigner = k.Signer == nil // the connection proves that it is the cluster
	return k, err
}

// Name tells the followed cluster who takes over. There has to be a state.
func (s *Standby) Name() string { return ownName(s.n.disk.config, s.n.disk.store.Cluster()) }

// ReadOnly reports whether the copy says that the cluster is read-only, and for which successor.
func (s *Standby) ReadOnly() (on bool, successor string) {
	if s.machine == nil || s.machine.ReadOnly() == nil {
		return false, ""
	}
	return true, s.machine.ReadOnly().Successor
}

// IsOwn reports whether a successor is the cluster that this standby becomes. Its address may have
// changed since.
func (s *Standby) IsOwn(successor string) bool {
	return s.n.disk.store != nil && new(Former).Successor(successor).Cluster == s.n.disk.store.Cluster()
}

// Position returns the newest entry that the standby has; zero if it has no state.
func (s *Standby) Position() state.Position { return s.applied }

// Followed describes the cluster as it was when it sent its whole state.
func (s *Standby) Followed() backupfile.Info { return s.f.Info }

// Revision returns the revision of the etcd space.
func (s *Standby) Revision() int64 {
	if s.machine == nil {
		return 0
	}
	return s.machine.Space(mvcc.SpaceEtcd).Revision()
}

// Reached returns the time of the newest entry: what was acknowledged before is here.
func (s *Standby) Reached() time.Time {
	if s.machine == nil || s.machine.Time() == 0 {
		return time.Time{}
	}
	return time.UnixMilli(s.machine.Time()).UTC()
}

// Begin reads a whole state, which replaces the present one. If that fails, the present one stays.
func (s *Standby) Begin(ctx context.Context, file io.Reader, progress func(int64)) error {
	keys, err := s.keys()
	if err != nil {
		return err
	}
	from, err := restore.Find(ctx, restore.Options{From: "-", Stdin: file, Keys: keys, Progress: progress})
	if err != nil {
		return err
	}
	mode, err := from.Mode(ctx)
	if err != nil {
		return err
	}
	if mode != string(config.ModeServer) {
		return errOnlyServer.WithHint("this one is of `holdfast %s`: `holdfast backup schedule` keeps its data elsewhere", mode)
	}
	var loaded *restore.Loaded
	fill := func(e *storage.Engine) (err error) {
		loaded, err = from.Load(ctx, e)
		return err
	}
	if s.n.disk.store == nil {
		f, err := s.n.creator.First()
		if err != nil {
			return err
		}
		if err := s.n.disk.createFilled(f, fill); err != nil {
			return err
		}
	} else {
		build := func(dir string) error { return s.n.disk.fillState(dir, fill) }
		if err := s.n.disk.store.Rebuild(build); err != nil {
			return err
		}
		if err := s.closeState(); err != nil {
			return err
		}
	}
	s.f.Info, s.f.Secrets, s.f.Signer = loaded.Info, loaded.Secrets, loaded.Info.Signer
	if err := s.n.disk.data.StoreJSON(datadir.StandbyName, &s.f); err != nil {
		return err
	}
	if err := s.note(func(n *standbyNotes) { n.From.Cluster = loaded.Info.Cluster }); err != nil {
		return err
	}
	return s.openState()
}

// errOnlyServer means that the cluster has no authority that could go on elsewhere.
var errOnlyServer = fault.New(fault.Unsupported, "a standby can follow clusters of `holdfast server` only")

// errNewerCluster means that this version does not know what the followed cluster does.
var errNewerCluster = fault.New(fault.Unsupported, "the followed cluster runs a newer version")

// Apply reads one file of the log and applies it. It returns the time up to which the standby has everything that was acknowledged.
func (s *Standby) Apply(file io.Reader) (covered time.Time, err error) {
	keys, err := s.keys()
	if err != nil {
		return covered, err
	}
	r, err := backupfile.Open(file, keys)
	if err != nil {
		return covered, err
	}
	defer r.Close()
	if r.Info.Kind != backupfile.KindLog || r.Info.Cluster != s.f.Info.Cluster || r.Info.From != s.applied.Index {
		return covered, backupfile.ErrDamaged.WithHint("it is another part of the log than the next one")
	}
	var entries []state.Entry
	for in := backupfile.NewEntries(r, r.Info.From); ; {
		e, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return covered, err
		}
		entries = append(entries, state.Entry{Index: e.Index, Term: e.Term, Data: e.Data, Conf: e.Conf})
	}
	if len(entries) == 0 {
		return r.Info.Time, s.sweep()
	}
	if err := s.learn(r.Secrets, r.Info.Signer); err != nil {
		return covered, err
	}
	if _, err := s.machine.Apply(entries); err != nil {
		if errors.Is(err, state.ErrDecode) || errors.Is(err, state.ErrLevelUnknown) {
			return covered, errNewerCluster.WithHint("install the same version here, and start the standby again (%v)", err)
		}
		return covered, err
	}
	head, err := s.machine.Head()
	if err != nil {
		return covered, err
	}
	s.applied = head.Position
	return r.Info.Time, s.sweep()
}

// learn keeps the secrets and the signer that came with a part of the log, before that is applied.
func (s *Standby) learn(sent backupfile.Secrets, signer []byte) error {
	changed, err := s.loaded.Learn(sent)
	if err != nil || !changed && bytes.Equal(signer, s.f.Signer) {
		return err
	}
	s.f.Secrets, s.f.Signer = s.loaded.Secrets, signer
	return s.n.disk.data.StoreJSON(datadir.StandbyName, &s.f)
}

const (
	sweepFor  = 50 * time.Millisecond // how long the standby may stop following for it
	sweepRows = 2000                  // of one step
)

// sweep deletes what compactions have made unreachable. On a member core does that.
func (s *Standby) sweep() error {
	end := s.n.disk.env.Now().Add(sweepFor)
	for _, id := range mvcc.Spaces() {
		for more := true; more; {
			var err error
			if more, err = s.machine.Space(id).Sweep(s.engine, sweepRows); err != nil {
				return err
			}
			if more && s.n.disk.env.Now().After(end) {
				return nil
			}
		}
	}
	return nil
}

// Broken tells of the first fault of the disk. Every other method may hang from then on.
func (s *Standby) Broken() <-chan error { return s.broken }

// Flush makes durable what was applied.
func (s *Standby) Flush() error {
	if s.engine == nil {
		return nil
	}
	return s.engine.Flush()
}

// Close closes the directory. A standby that has not taken over can be opened again.
func (s *Standby) Close() error {
	var errs []error
	if s.engine != nil {
		errs = append(errs, s.engine.Flush())
	}
	errs = append(errs, s.closeState())
	if s.n.disk.store != nil {
		errs = append(errs, s.n.disk.store.Close())
	}
	errs = append(errs, s.n.disk.data.Close())
	return errors.Join(errs...)
}
