package failover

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
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/hostadmin"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Standby manages the data directory of a standby. The directory holds a copy of another cluster's
// state, encrypted with this host's key and kept up to date from that cluster's Raft log. TakeOver
// converts the standby into the first member of a new cluster.
//
// A Standby must be used from one goroutine. The exceptions are ServeMetrics, Broken, Phase, the
// Check methods and the methods that access standbyNotes.
type Standby struct {
	*rebuild.Builder
	given     *config.Config // Config before its addresses were derived
	following following
	loaded    *restore.Loaded // secrets that decrypt the state
	engine    *storage.Engine // nil until there is a state
	machine   *state.Machine
	applied   state.Position // the last applied entry
	machineMu sync.RWMutex   // held to replace machine, and to read it from other goroutines
	files     files          // without the facts that Phase reads from notes; guarded by machineMu
	broken    chan error     // the first storage engine error
	boxes     *seal.Boxes    // the cluster secrets; guarded by machineMu

	sealSocket *hostadmin.SealSocket // nil unless ServeSeal has opened it

	notesMu sync.Mutex
	notes   standbyNotes

	portsMu       sync.Mutex // held while the member's ports are opened or closed
	servesMetrics bool
}

// following is stored in an encrypted file whose presence marks the data directory as belonging to
// a standby rather than a member.
type following struct {
	Identity string             `json:"identity"` // age identity that the followed cluster encrypts to
	Signer   []byte             `json:"signer,omitempty"`
	From     RemoteCluster      `json:"from"` // how to reach the cluster
	Info     backupfile.Info    `json:"info"`
	Secrets  backupfile.Secrets `json:"secrets"`
}

// ErrNoStandby means that the data directory is empty.
var ErrNoStandby = fault.New(fault.NotFound, "there is no standby in the data directory")

// HoldsStandby reports whether dir is the data directory of a standby. HoldsStandby works while the
// standby is running.
func HoldsStandby(dir string) (bool, error) {
	_, err := os.Stat(filepath.Join(dir, layout.Sealed, layout.Following))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// OpenStandby opens or creates the data directory of a standby that follows the cluster from. If
// from is nil, the standby follows the same cluster as before.
func OpenStandby(c *config.Config, env member.Env, from *RemoteCluster) (*Standby, error) {
	own := *c // later becomes the member's configuration
	member.DeriveServer(&own)
	data, err := datadir.Open(&own, env.DataDir())
	if err != nil {
		return nil, err
	}
	s := &Standby{Builder: rebuild.NewBuilder(&own, env, data), given: c, files: files{following: true}, broken: make(chan error, 1)}
	s.Fail = func(err error) {
		env.Log.Error("the standby cannot continue", "error", err)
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

func (s *Standby) open(from *RemoteCluster) error {
	exists, err := s.Data.LoadJSON(layout.Following, &s.following)
	switch {
	case err != nil:
		return err
	case exists:
	case !s.Data.Fresh():
		return rebuild.ErrIsMember.WithHint("choose an empty directory; %s was not modified", s.Data.Root())
	case from == nil || from.CertFile == "":
		return ErrNoStandby.WithHint("start a standby with: holdfast standby run --data-dir %s", s.Data.Root())
	default:
		if err := from.checkFiles(s.Env); err != nil { // first start only: an existing standby can fail over without them
			return err
		}
		if s.following.Identity, err = backupfile.NewIdentity(); err != nil {
			return err
		}
	}
	if err := s.openNotes(from); err != nil {
		return err
	}
	if s.Data.Fresh() {
		return nil
	}
	o := s.Data.StoreOptions()
	o.SegmentBytes = 1 << 20 // nothing is written to this log
	if s.Store, err = replica.Open(o); err != nil {
		return err
	}
	s.Store.Finish()
	if s.following.Info.Cluster == 0 {
		return nil // interrupted while writing the initial state
	}
	return s.openState()
}

// Keys returns the manager of the standby's keys.
func (s *Standby) Keys() *datadir.Keys { return s.Data.Keys() }

// openState opens the state in the data directory.
func (s *Standby) openState() error {
	s.loaded = &restore.Loaded{Secrets: s.following.Secrets}
	o, err := s.loaded.Options()
	if err != nil {
		return err
	}
	e, err := s.OpenEngine(s.Store.StateDir())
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
	s.machineMu.Lock()
	defer s.machineMu.Unlock()
	if s.boxes, err = s.loaded.Keys(); err != nil {
		return errors.Join(err, m.Close(), e.Close())
	}
	s.applied = head.Position
	s.engine, s.machine, s.files.copied, s.files.converted = e, m, true, m.ClusterID() == s.ClusterID()
	return nil
}

// Phase returns the directory's phase, until TakeOver or Salvage changes it. In the phase Converting,
// TakeOver must be called again before any other operation.
func (s *Standby) Phase() Phase {
	s.machineMu.RLock()
	defer s.machineMu.RUnlock()
	f, n := s.files, s.noted()
	on, by := s.ReadOnly()
	f.requested, f.diverged = n.Asked && on && s.IsOwn(by), n.Diverged != ""
	return phaseOf(f)
}

// PreviousCluster returns the cluster that was passed to the interrupted TakeOver.
func (s *Standby) PreviousCluster() (*RemoteCluster, error) {
	f := new(RemoteCluster)
	if ok, err := s.Data.LoadJSON(layout.Former, f); err != nil || !ok {
		return nil, err
	}
	return f, nil
}

func (s *Standby) closeState() error {
	if s.engine == nil {
		return nil
	}
	s.machineMu.Lock()
	defer s.machineMu.Unlock()
	var err error
	if s.machine != nil {
		err = s.machine.Close()
	}
	err = errors.Join(err, s.engine.Close())
	s.engine, s.machine = nil, nil
	return err
}

// Recipient returns the public key that the followed cluster must encrypt to.
func (s *Standby) Recipient() (string, error) {
	_, recipient, err := backupfile.IdentityKeys(s.following.Identity)
	return recipient, err
}

// keys returns the keys that decrypt and verify data from the cluster. The key that signed the
// initial state must sign all later data, until that key designates a successor key.
func (s *Standby) keys() (backupfile.Keys, error) {
	k, _, err := backupfile.IdentityKeys(s.following.Identity)
	k.Signer, k.Successors = s.following.Signer, true
	k.AnySigner = k.Signer == nil // the TLS connection authenticates the cluster
	return k, err
}

// Name returns the name that identifies this standby as the successor of the followed cluster. The
// standby must have a state.
func (s *Standby) Name() string {
	c := *s.given
	member.DeriveServer(&c) // the host may have received its address after the standby started
	return ownName(&c, s.ClusterID())
}

// ReadOnly reports whether the cluster is read-only according to the copy, and returns its
// successor.
func (s *Standby) ReadOnly() (on bool, successor string) {
	if s.machine != nil {
		if r := s.machine.ReadOnly(); r != nil {
			return true, r.Successor
		}
	}
	return false, ""
}

// IsOwn reports whether successor names the cluster that this standby becomes in a failover. IsOwn
// ignores the address, which may have changed.
func (s *Standby) IsOwn(successor string) bool {
	return s.Store != nil && ParseSuccessor(successor).Cluster == s.ClusterID()
}

// Position returns the standby's last applied entry, or zero if it has no state.
func (s *Standby) Position() state.Position { return s.applied }

// Followed describes the cluster at the time of its last full state transfer.
func (s *Standby) Followed() backupfile.Info { return s.following.Info }

// Revision returns the revision of the etcd space.
func (s *Standby) Revision() int64 {
	if s.machine == nil {
		return 0
	}
	return s.machine.Space(mvcc.SpaceEtcd).Revision()
}

// LastEntryTime returns the time of the last applied entry. The standby has every write that was
// acknowledged before that time.
func (s *Standby) LastEntryTime() time.Time {
	if s.machine == nil || s.machine.Time() == 0 {
		return time.Time{}
	}
	return time.UnixMilli(s.machine.Time()).UTC()
}

// Begin reads a full state from file and replaces the current state with it. On failure, the
// current state is kept.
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
		return errOnlyServer.WithHint("this cluster runs `holdfast %s`: use `holdfast backup schedule` to keep a remote copy of its data", mode)
	}
	var loaded *restore.Loaded
	fill := func(e *storage.Engine) (err error) {
		if loaded, err = from.Load(ctx, e); err != nil || s.following.Info.Cluster == loaded.Info.Cluster {
			return err
		}
		return s.Keys().RefuseProvidersOf(ctx, func() (uint64, error) { return loaded.Info.Cluster, nil })
	}
	if s.Store == nil {
		f, err := s.Creator.First()
		if err != nil {
			return err
		}
		if err := s.CreateFilled(f, fill); err != nil {
			return err
		}
		s.Store.Finish()
	} else {
		build := func(dir string) error { return s.FillState(dir, fill) }
		if err := s.Store.Rebuild(build); err != nil {
			return err
		}
		if err := s.closeState(); err != nil {
			return err
		}
	}
	s.following.Info, s.following.Secrets, s.following.Signer = loaded.Info, loaded.Secrets, loaded.Info.Signer
	if err := s.Data.StoreJSON(layout.Following, &s.following); err != nil {
		return err
	}
	if err := s.note(func(n *standbyNotes) { n.From.Cluster = loaded.Info.Cluster }); err != nil {
		return err
	}
	return s.openState()
}

// errOnlyServer means that the cluster has no CA for a standby to take over.
var errOnlyServer = fault.New(fault.Unsupported, "a standby can only follow a cluster that runs `holdfast server`")

// errNewerCluster means that this version cannot apply the followed cluster's log entries.
var errNewerCluster = fault.New(fault.Unsupported, "the followed cluster runs a newer version")

// Apply reads and applies one file of log entries. Apply returns the time up to which the standby
// has all acknowledged writes.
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
	if r.Info.Kind != backupfile.KindLog || r.Info.Cluster != s.following.Info.Cluster || r.Info.From != s.applied.Index {
		return covered, backupfile.ErrCorrupt.WithHint("the file does not contain the next part of the log")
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
			return covered, errNewerCluster.WithHint("install the same version on this host and restart the standby (%v)", err)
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

// learn stores the secrets and the signer that arrived with a file of log entries. The method must
// be called before those entries are applied.
func (s *Standby) learn(sent backupfile.Secrets, signer []byte) error {
	changed, err := s.loaded.AddSecrets(sent)
	if err != nil || !changed && bytes.Equal(signer, s.following.Signer) {
		return err
	}
	s.following.Secrets, s.following.Signer = s.loaded.Secrets, signer
	return s.Data.StoreJSON(layout.Following, &s.following)
}

const (
	sweepFor  = 50 * time.Millisecond // maximum time that a sweep pauses replication
	sweepRows = 2000                  // rows per step
)

// sweep deletes compacted data. On a member, core does this instead.
func (s *Standby) sweep() error {
	end := s.Env.Now().Add(sweepFor)
	for _, id := range mvcc.Spaces() {
		for more := true; more; {
			var err error
			if more, err = s.machine.Space(id).Sweep(s.engine, sweepRows); err != nil {
				return err
			}
			if more && s.Env.Now().After(end) {
				return nil
			}
		}
	}
	return nil
}

// Broken returns a channel that receives the first disk error. After that error, any other method
// may hang.
func (s *Standby) Broken() <-chan error { return s.broken }

// Flush syncs the applied entries to disk.
func (s *Standby) Flush() error {
	if s.engine == nil {
		return nil
	}
	return s.engine.Flush()
}

// Close closes the directory. A standby that has not taken over can be opened again.
func (s *Standby) Close() error {
	errs := []error{s.sealSocket.Close(), s.Flush(), s.closeState()}
	if s.Store != nil {
		errs = append(errs, s.Store.Close())
	}
	errs = append(errs, s.Data.Close())
	return errors.Join(errs...)
}
