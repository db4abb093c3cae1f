package backup

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"filippo.io/age"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/blobstore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
)

// Log gives access to the replicated log. It is implemented by *replica.Replica.
type Log interface {
	ReadIndex(ctx context.Context) (uint64, error)
	AppliedAfter(index, maxBytes uint64) (entries []replica.Entry, ok bool, err error)
	Hold(holder any, h replica.Hold)
	Status() replica.Status
}

// Options configures a Service. All fields except Secrets, Open and AskVoters are required.
type Options struct {
	Core    *core.Core
	Replica Log
	System  policy.Principal
	Secrets caspace.Secrets // nil if members do not authenticate each other and so store no secrets
	Secret  func() []byte   // the cluster secret; nil without Secrets
	Cluster uint64
	Mode    string // command that created the cluster
	Token   string // etcd's cluster token
	Release string // version of this binary
	DataDir string // the member's data directory, which a schedule must not write to
	Host    string // see backupfile.Info.Host
	Now     func() time.Time
	Getenv  func(string) string
	Log     *slog.Logger
	Open    func(destination string, getenv func(string) string) (blobstore.Store, error) // replaces blobstore.At
	// AuthHint is the hint that tells an unauthenticated caller how to authenticate in order to set
	// a schedule. It is used only if Secrets is nil.
	AuthHint string
	// Reported returns the progress that the leader last reported to this member, or nil if it is
	// unknown.
	Reported func() *backuptypes.Progress
	// Imported is the schedule in the etcd snapshot from which this member was created, or nil.
	Imported *Suspension
	// AskVoters calls AnswerProbe on the other voters, and returns their results by name.
	AskVoters func(context.Context, SharedProbe) (map[string]error, error)
	// Abandoned returns the value of backupfile.Info.Abandoned. It is nil in modes without failover.
	Abandoned func(context.Context) ([]string, error)
	// RootKey returns the key of the cluster's root CA as PEM. ok is false on members that do not
	// hold the key.
	RootKey func() (pem []byte, ok bool, err error)
	// NextRootKey is like RootKey, but returns the key of the staged root.
	NextRootKey func() (pem []byte, ok bool, err error)
}

// Service takes backups on one member. It is safe for concurrent use.
type Service struct {
	space caspace.Space
	o     Options
	open  func(place string, getenv func(string) string) (blobstore.Store, error) // openDestination, except in tests

	mu           sync.Mutex
	chain        chain // state of the scheduled backups
	last         backuptypes.Progress
	lastRevision int64     // revision of the schedule that last describes
	pendingSince time.Time // start of the pending request to the destination; zero if none

	watch            directoryWatch // accessed only from WatchDirectory
	directoryProblem string         // guarded by mu

	reader     chan reader // empty while a request reads the destination
	background sync.WaitGroup

	request      string // that Seed has seen in cluster.restore
	requestSince time.Time
}

// New returns the backup service of a member.
func New(o Options) *Service {
	s := &Service{o: o, space: caspace.Space{Core: o.Core, System: o.System}, open: openDestination, reader: make(chan reader, 1)}
	if o.Open != nil {
		s.open = o.Open
	}
	s.reader <- reader{}
	return s
}

// Wait waits for the work that RunDue has started in the background.
func (s *Service) Wait() { s.background.Wait() }

const signerPurpose = "backup signer"

const (
	actionCreate   = "backup"
	actionRecovery = "backup recovery code create"
	actionSchedule = "backup schedule"
)

// allow authorizes a backup operation. It requires right or, in clusters without admins, read
// permission on all keys.
func (s *Service) allow(who policy.Principal, right policy.Action, action, subject string) error {
	if s.o.Secrets == nil {
		return s.o.Core.Administer(who, s.needed(right), action, subject)
	}
	if err := s.o.Core.Require(who, right, action); err != nil {
		return err
	}
	return s.o.Core.RecordControl(who, action, subject)
}

// needed returns the permission that this cluster requires in place of right.
func (s *Service) needed(right policy.Action) policy.Action {
	if s.o.Secrets == nil {
		return policy.SnapshotRead
	}
	return right
}

// readJSON reads and decodes a row. ok is false if the row does not exist.
func (s *Service) readJSON(ctx context.Context, key string, local bool, into any) (ok bool, err error) {
	revision, err := s.space.Load(ctx, []byte(key), local, into)
	return revision != 0, err
}

// putIf writes rows in one transaction, if the conditions hold.
func (s *Service) putIf(ctx context.Context, conditions []state.Compare, rows map[string][]byte) (done bool, err error) {
	var ops []state.Op
	for key, value := range rows {
		ops = append(ops, state.Op{Put: caspace.Put([]byte(key), value)})
	}
	return s.space.Txn(ctx, conditions, ops...)
}

// signer returns the key that signs the cluster's backups, generating it on first use.
func (s *Service) signer(ctx context.Context, local bool) (ed25519.PrivateKey, error) {
	name := caspace.PlainSignerRow
	if s.o.Secrets != nil {
		name = caspace.SealedSignerRow
	}
	for {
		kv, err := s.space.Get(ctx, []byte(name), local)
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
				return nil, fmt.Errorf("row %s is malformed", name)
			}
			return ed25519.NewKeyFromSeed(seed), nil
		}
		if local {
			return nil, fault.New(fault.Unavailable, "cannot take the cluster's first backup without a quorum, because the backup signing key has not been created yet")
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
		if _, err := s.putIf(ctx, []state.Compare{caspace.Absent([]byte(name))}, map[string][]byte{name: value}); err != nil {
			return nil, err
		}
	}
}

// Request holds the parameters of a backup.
type Request struct {
	Recipients []string // offline recipients, in addition to the recovery code
	Local      bool     // back up this member's local state, even without a quorum

	history backuptypes.History // set for scheduled backups only
	copied  *byteCount          // if not nil, counts the state before compression
}

// Write writes a full backup to w. The backup is a consistent snapshot of the state. A caller that
// may not choose recipients gets a backup for the recovery code and the recipients of the schedule.
func (s *Service) Write(ctx context.Context, who policy.Principal, r Request, w io.Writer) (backupfile.Info, error) {
	right := policy.BackupTake
	if len(r.Recipients) > 0 {
		right = policy.BackupManage // a recipient can read all keys and secrets
	} else if s.o.Secrets != nil && s.o.Core.Allows(who, policy.BackupTake) && !s.o.Core.Allows(who, policy.BackupManage) {
		schedule, err := s.scheduled(ctx)
		if err != nil {
			return backupfile.Info{}, err
		}
		if schedule != nil {
			r.Recipients = schedule.Recipients
		}
	}
	if err := s.allow(who, right, actionCreate, fmt.Sprintf("recipients %q", r.Recipients)); err != nil {
		return backupfile.Info{}, err
	}
	return s.write(ctx, r, w, func(backupfile.Info) {})
}

// write is like Write, but skips authorization. It calls named with the file's header before
// writing any data.
func (s *Service) write(ctx context.Context, r Request, w io.Writer, onHeader func(backupfile.Info)) (backupfile.Info, error) {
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
		onHeader(o.Info)
		var err error
		if file, err = backupfile.NewWriter(w, o); r.copied != nil {
			return io.MultiWriter(file, r.copied), err
		}
		return file, err
	})
	if err == nil {
		err = file.Close()
	}
	return o.Info, err
}

// errNoQuorum means that this member cannot confirm that it has all acknowledged writes.
var errNoQuorum = fault.New(fault.Unavailable, "there is no quorum: this member may lack writes that were acknowledged").
	WithHint("start the other members (see `holdfast status`). If those members are lost, pass --local to back up this member's data")

// errFollowQuorum is errNoQuorum with a hint for the operator of a standby.
var errFollowQuorum = errNoQuorum.WithHint("start the other members (see `holdfast status`). If those members are permanently lost, fail over to the standby with `holdfast standby promote --lost --code-file FILE`")

// quorumWait must be shorter than the CLI's 10-second timeout for a member's response.
const quorumWait = 5 * time.Second

// catchUp waits until this member has applied all writes that were acknowledged before the call.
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
	s.o.Log.Info("cannot back up: there is no quorum", "error", err)
	return errNoQuorum
}

// fileOptions returns the options that are common to all backup files of this cluster.
func (s *Service) fileOptions(ctx context.Context, r Request) (backupfile.Options, error) {
	o := backupfile.Options{Info: backupfile.Info{Cluster: s.o.Cluster, Mode: s.o.Mode, Token: s.o.Token, Release: s.o.Release, Host: s.o.Host}}
	var err error
	if o.Recipients, err = recipients(r.Recipients); err != nil {
		return o, err
	}
	if err := s.readKeys(ctx, r.Local, &o); err != nil {
		return o, err
	}
	var d deployment
	if _, err := s.readJSON(ctx, caspace.DeploymentRow, true, &d); err != nil {
		return o, err
	}
	o.Info.Deployments, o.Info.Founder = d.IDs, d.Founder
	if d.Restored != nil {
		o.Info.Restored, o.Info.RestoredAt = *d.Restored, d.RestoredAt
	}
	if _, err := s.readJSON(ctx, FailoverRow(s.o.Cluster), true, &o.Info.FailoverFrom); err != nil {
		return o, err
	}
	if s.o.Secret != nil {
		o.Secrets.Cluster = s.o.Secret()
	}
	if o.Info.Replaced = s.o.Core.FailedOver(); s.o.Abandoned != nil && !r.Local {
		o.Info.Abandoned, err = s.o.Abandoned(ctx)
	}
	return o, err
}

// FailoverRow returns the key of the row that has a cluster's backupfile.Info.FailoverFrom. Earlier
// releases ignore the row, because it has the prefix of the failover history.
func FailoverRow(cluster uint64) string {
	return fmt.Sprintf("%s/from/%016x", caspace.SuccessionRow, cluster)
}

// recipients parses a list of age recipients.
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
