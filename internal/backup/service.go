package backup

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

// Secrets seals secrets that are kept in replicated rows. *seal.Box is one.
type Secrets interface {
	Seal(purpose, place string, secret []byte) ([]byte, error)
	Open(purpose, place string, sealed []byte) ([]byte, error)
}

// Log is the replicated log, to be copied. *replica.Replica is one.
type Log interface {
	ReadIndex(ctx context.Context) (uint64, error)
	AppliedAfter(index, maxBytes uint64) (entries []replica.Entry, ok bool, err error)
	Hold(index uint64)
	Status() replica.Status
}

// Options are what a Service needs; all but Secrets are required.
type Options struct {
	Core    *core.Core
	Replica Log
	System  policy.Principal
	Secrets Secrets       // nil: members do not authenticate each other, and keep no secrets
	Secret  func() []byte // the cluster secret; nil without Secrets
	Cluster uint64
	Mode    string // which command made the cluster
	Token   string // etcd's cluster token
	Release string // of this program
	DataDir string // of the member; a schedule must not write there
	Now     func() time.Time
	Getenv  func(string) string
	Log     *slog.Logger
	// KnownBy says what identifies a caller in this kind of cluster, for who is refused a schedule. Without Secrets only.
	KnownBy string
	// Reported returns the progress of the schedule as the leader has last told this member; nil: unknown.
	Reported func() *Progress
	// RootKey returns the key of the cluster's root, as PEM; ok is false on members that do not have it.
	RootKey func() (pem []byte, ok bool, err error)
	// NextRootKey does the same for a root that is staged.
	NextRootKey func() (pem []byte, ok bool, err error)
}

// Service takes the backups of one member. Safe for concurrent use.
type Service struct {
	o    Options
	open func(place string, getenv func(string) string) (blobstore.Store, error) // openDestination

	mu     sync.Mutex
	chain  chain // of the schedule
	last   Progress
	lastOf int64     // the revision of the schedule that last is about
	asked  time.Time // since when a place has not answered; zero: it has

	reader chan reader // empty while a request reads the destination

	holdMu sync.Mutex
	held   map[any]uint64 // who copies the log, and the newest entry that he has
}

// New returns the backups of a member.
func New(o Options) *Service {
	s := &Service{o: o, open: openDestination, reader: make(chan reader, 1)}
	s.reader <- reader{}
	return s
}

// Keys in SpaceCA.
const (
	RootKeyRow     = "backup/root-key"      // the key of the cluster's root, for OpenRootKey
	NextRootKeyRow = "backup/root-key-next" // that of the next root, while it is staged
	RecoveryRow    = "backup/recovery"      // a Recovery
)

// The other rows.
const (
	scheduleRow  = "backup/schedule"
	newestRow    = "backup/newest"
	openSigner   = "backup/signer"        // where members keep no secrets
	sealedSigner = "secret/backup/signer" // where they do

	signerPurpose = "backup signer"
)

const (
	actionCreate   = "backup"
	actionRecovery = "backup recovery code create"
	actionSchedule = "backup schedule"
)

// errNotAdmin is etcd's text for a right that is missing.
var errNotAdmin = fault.New(fault.Denied, "permission denied")

// allow decides who may take backups: an admin; where there are none, whoever may read everything.
func (s *Service) allow(who policy.Principal, action, subject string) error {
	if s.o.Secrets == nil {
		return s.o.Core.Administer(who, policy.SnapshotRead, action, subject)
	}
	if !who.IsAdmin() && who.Kind() != policy.System {
		s.o.Core.RecordRefusal(who, action, errNotAdmin)
		return errNotAdmin
	}
	return s.o.Core.RecordControl(who, action, subject)
}

// row reads one row, linearizably unless local; nil if there is none.
func (s *Service) row(ctx context.Context, key string, local bool) (*mvcc.KV, error) {
	page, err := s.o.Core.Range(ctx, s.o.System, core.RangeRequest{
		Space: mvcc.SpaceCA, Serializable: local, Query: mvcc.Query{Span: storage.KeySpan([]byte(key)), Limit: 1, NoCount: true},
	})
	if err != nil || len(page.KVs) == 0 {
		return nil, err
	}
	return &page.KVs[0], nil
}

// readJSON reads a row; ok is false if there is none.
func (s *Service) readJSON(ctx context.Context, key string, local bool, into any) (ok bool, err error) {
	kv, err := s.row(ctx, key, local)
	if err != nil || kv == nil {
		return false, err
	}
	return true, decodeRow(kv, into)
}

func decodeRow(kv *mvcc.KV, into any) error {
	if err := json.Unmarshal(kv.Value, into); err != nil {
		return fmt.Errorf("the row %s: %w", kv.Key, err)
	}
	return nil
}

func (s *Service) writeJSON(ctx context.Context, key string, v any) error {
	data, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return s.put(ctx, key, data)
}

func (s *Service) put(ctx context.Context, key string, value []byte) error {
	_, err := s.o.Core.Put(ctx, s.o.System, &state.Put{Space: mvcc.SpaceCA, Key: []byte(key), Value: value})
	return err
}

// unchanged is the condition that a row is as it was read; nil: there was none.
func unchanged(key string, read *mvcc.KV) state.Compare {
	return state.Compare{Span: storage.KeySpan([]byte(key)), Target: state.CompareMod, Result: state.CompareEqual, Number: revisionOf(read)}
}

func revisionOf(kv *mvcc.KV) int64 {
	if kv == nil {
		return 0
	}
	return kv.ModRevision
}

// putIf writes rows in one transaction, if the conditions hold.
func (s *Service) putIf(ctx context.Context, conditions []state.Compare, rows map[string][]byte) (done bool, err error) {
	txn := &state.Txn{Space: mvcc.SpaceCA, Compare: conditions}
	for key, value := range rows {
		txn.Success = append(txn.Success, state.Op{Put: &state.Put{Space: mvcc.SpaceCA, Key: []byte(key), Value: value}})
	}
	result, err := s.o.Core.Txn(ctx, s.o.System, txn, false)
	return err == nil && result.Succeeded, err
}

// signer returns the key that signs the cluster's backups. The first who needs it makes it.
func (s *Service) signer(ctx context.Context, local bool) (ed25519.PrivateKey, error) {
	name := openSigner
	if s.o.Secrets != nil {
		name = sealedSigner
	}
	for {
		kv, err := s.row(ctx, name, local)
		if err != nil {
			return nil, err
		}
		if kv != nil {
			seed := kv.Value
			if s.o.Secrets != nil {
				if seed, err = s.o.Secrets.Open(signerPurpose, name, seed); err != nil {
					return nil, err
				}
			}
			if len(seed) != ed25519.SeedSize {
				return nil, fmt.Errorf("the row %s is malformed", name)
			}
			return ed25519.NewKeyFromSeed(seed), nil
		}
		if local {
			return nil, fault.New(fault.Unavailable, "this cluster has never made a backup, and without a quorum it cannot make the key that signs one")
		}
		_, key, err := ed25519.GenerateKey(nil)
		if err != nil {
			return nil, err
		}
		value := key.Seed()
		if s.o.Secrets != nil {
			if value, err = s.o.Secrets.Seal(signerPurpose, name, value); err != nil {
				return nil, err
			}
		}
		txn := &state.Txn{
			Space:   mvcc.SpaceCA,
			Compare: []state.Compare{{Span: storage.KeySpan([]byte(name)), Target: state.CompareCreate, Result: state.CompareEqual}},
			Success: []state.Op{{Put: &state.Put{Space: mvcc.SpaceCA, Key: []byte(name), Value: value}}},
		}
		if _, err := s.o.Core.Txn(ctx, s.o.System, txn, false); err != nil {
			return nil, err
		}
	}
}

// Request says how a backup is to be made.
type Request struct {
	Recipients []string // offline ones, beside the holder of the recovery code
	Local      bool     // take what this member has, though there may be no quorum

	history backupfile.History // of a schedule's file
}

// Write writes the whole state to w, as of one moment.
func (s *Service) Write(ctx context.Context, who policy.Principal, r Request, w io.Writer) (backupfile.Info, error) {
	if err := s.allow(who, actionCreate, fmt.Sprintf("recipients %q", r.Recipients)); err != nil {
		return backupfile.Info{}, err
	}
	return s.write(ctx, r, w, func(backupfile.Info) {})
}

// write is Write for who may; named is told what will be in the file, before it is written.
func (s *Service) write(ctx context.Context, r Request, w io.Writer, named func(backupfile.Info)) (backupfile.Info, error) {
	if !r.Local {
		if err := s.catchUp(ctx); err != nil {
			return backupfile.Info{}, err
		}
	}
	o, err := s.fileOptions(ctx, r)
	if err != nil {
		return backupfile.Info{}, err
	}
	var file *backupfile.Writer
	err = s.o.Core.Copies.CopyState(ctx, s.o.System, func(i state.SnapshotInfo) (io.Writer, error) {
		o.Info.Kind, o.Info.Level, o.Info.Index, o.Info.Term, o.Info.Revision = backupfile.KindState, i.Level, i.Index, i.Term, i.Revision
		o.Info.Digest, o.Info.Origin, o.Info.History = i.Digest, i.Origin, r.history
		o.Info.Time = s.o.Now().UTC().Truncate(time.Millisecond)
		for _, text := range r.Recipients {
			o.Info.Recipients = append(o.Info.Recipients, backupfile.RecipientLabel(text))
		}
		if o.Recovery != nil {
			o.Info.Code = o.Recovery.Code
		}
		named(o.Info)
		var err error
		file, err = backupfile.NewWriter(w, o)
		return file, err
	})
	if err == nil {
		err = file.Close()
	}
	return o.Info, err
}

// errNoQuorum says that nobody knows whether this member has everything that was acknowledged.
var errNoQuorum = fault.New(fault.Unavailable, "there is no quorum: this member may lack writes that were acknowledged").
	WithHint("start the other members; `holdfast status` names them. If they are lost, --local takes what this member has")

// errFollowQuorum is errNoQuorum for a standby.
var errFollowQuorum = errNoQuorum.WithHint("start the other members; `holdfast status` names them. If they are lost for good, the standby can take over: `holdfast follow take-over --lost`")

// quorumWait is shorter than the 10 seconds that commands give a member to answer.
const quorumWait = 5 * time.Second

// catchUp returns once this member has everything that was acknowledged before the call.
func (s *Service) catchUp(ctx context.Context) error {
	limit, cancel := context.WithTimeout(ctx, quorumWait)
	defer cancel()
	_, err := s.o.Replica.ReadIndex(limit)
	switch {
	case err == nil || ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, replica.ErrStopped):
		return core.ErrStopped
	}
	s.o.Log.Info("no backup: there is no quorum", "error", err)
	return errNoQuorum
}

// fileOptions are what every file of this cluster has in common.
func (s *Service) fileOptions(ctx context.Context, r Request) (backupfile.Options, error) {
	o := backupfile.Options{Info: backupfile.Info{Cluster: s.o.Cluster, Mode: s.o.Mode, Token: s.o.Token, Release: s.o.Release}}
	var err error
	if o.Recipients, err = recipients(r.Recipients); err != nil {
		return o, err
	}
	if err := s.readKeys(ctx, r.Local, &o); err != nil {
		return o, err
	}
	if s.o.Secret != nil {
		o.Secrets.Cluster = s.o.Secret()
	}
	return o, nil
}

// recipients parses a list that was checked when it came.
func recipients(list []string) (out []age.Recipient, err error) {
	for _, text := range list {
		r, err := backupfile.Recipient(text)
		if err != nil {
			return nil, err
		}
		out = append(out, r)
	}
	return out, nil
}
