package certlog

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"golang.org/x/mod/sumdb/tlog"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
)

var (
	errBehind  = fault.New(fault.Unavailable, "the certificate log is still adding earlier certificates")
	errCorrupt = fault.New(fault.Conflict, "the rows of the certificate log do not match its checkpoint")
)

const (
	// level is the feature level at which the log is created. Older releases would mistake the
	// log's rows for user data.
	level = state.SecretLevel
	// stepBytes limits the bytes of records that one transaction appends, and maxSteps limits the
	// transactions per call. The limits prevent a large backlog from blocking the store or the
	// leader's other work.
	stepBytes = 512 << 10
	maxSteps  = 64
)

// Log provides access to the cluster's certificate log on one member. It is safe for concurrent
// use. Callers are responsible for authorization.
type Log struct {
	rows    rows
	secrets caspace.Secrets
	rand    io.Reader
	// through is head.Through, or a later revision if no records were written since. The value is
	// stored only after a compaction, because storing the value creates a new revision and an idle
	// cluster would never stop writing.
	through atomic.Int64
}

// New returns the certificate log of a cluster. system is the cluster's own principal, used to
// write rows.
func New(c *core.Core, system policy.Principal, secrets caspace.Secrets, rand io.Reader) *Log {
	return &Log{rows: rows{caspace.Space{Core: c, System: system}}, secrets: secrets, rand: rand}
}

// Append adds the records that are not yet in the log. A large backlog takes several calls. The
// leader calls Append every second.
func (l *Log) Append(ctx context.Context) error {
	_, err := l.catchUp(ctx, true)
	if errors.Is(err, errBehind) || errors.Is(err, state.ErrFeatureLevel) {
		return nil
	}
	if err != nil {
		return err
	}
	return l.storeProgress(ctx)
}

// storeProgress writes l.through to the head if a compaction has passed the stored value. Otherwise
// the other members, which cannot read the compacted history, would have to scan all records.
func (l *Log) storeProgress(ctx context.Context) error {
	through := l.through.Load() // load this first, so that the head is at least as new
	h, _, err := l.rows.head(ctx, true)
	if err != nil || h.Gap != nil || through <= h.Through {
		return err
	}
	_, _, err = l.rows.Core.AuthorityHistory(ctx, l.rows.System, caspace.Prefix(caspace.IssuedRows), h.Through+1, h.Through+1, 1)
	if !errors.Is(err, mvcc.ErrCompacted) {
		return err
	}
	h.Through = through
	return l.rows.commit(ctx, h)
}

// catchUp returns a head that includes all records written before the call.
func (l *Log) catchUp(ctx context.Context, serializable bool) (head, error) {
	h, goal, err := l.rows.head(ctx, serializable)
	if err != nil {
		return h, err
	}
	for range maxSteps {
		through := l.through.Load() // load this first, so that the head is at least as new
		if h, _, err = l.rows.head(ctx, true); err != nil {
			return h, err
		}
		h.Through = max(h.Through, through)
		switch {
		case h.revision == 0:
			err = l.begin(ctx)
		case h.Through < goal:
			err = l.step(ctx, h, goal)
		default:
			return h, nil
		}
		if err != nil {
			return h, err
		}
	}
	return h, errBehind.WithHint("the log is still being built and currently has %d entries; try again in a minute", h.Size)
}

// begin creates the signing key and the empty log.
func (l *Log) begin(ctx context.Context) error {
	s, err := l.rows.Core.Status(ctx, l.rows.System)
	if err != nil {
		return err
	}
	if s.FeatureLevel < level {
		return state.ErrFeatureLevel.WithHint("the log is created when the upgrade is finished and includes all earlier certificates; to check the progress, run: holdfast upgrade status")
	}
	_, key, err := ed25519.GenerateKey(l.rand)
	if err != nil {
		return err
	}
	sealed, err := l.secrets.Seal(KeyPurpose, caspace.LogKeyRow, key.Seed())
	if err != nil {
		return err
	}
	empty, err := signCheckpoint(key, 0, sha256.Sum256(nil))
	if err != nil {
		return err
	}
	return l.rows.commit(ctx, head{Checkpoint: empty}, state.Op{Put: caspace.Put([]byte(caspace.LogKeyRow), sealed)})
}

// step appends the next records, without going past the revision goal.
func (l *Log) step(ctx context.Context, h head, goal int64) error {
	inGap := h.Gap != nil
	records, err := l.rows.next(ctx, &h, goal)
	if err != nil {
		return fmt.Errorf("cannot read the records for the certificate log: %w", err)
	}
	if len(records) == 0 && !inGap && h.Gap == nil {
		l.through.Store(h.Through)
		return nil
	}
	t := &tree{rows: l.rows}
	for _, r := range records {
		if err := t.add(ctx, h.Size, nameOf(&r), r.ModRevision, leafOf(&r)); err != nil {
			return err
		}
		h.Size++
	}
	if h.Checkpoint, err = l.sign(ctx, t, h.Size, h.Checkpoint); err != nil {
		return err
	}
	var puts []state.Op
	for _, b := range t.added {
		value, err := json.Marshal(b)
		if err != nil {
			return err
		}
		puts = append(puts, state.Op{Put: caspace.Put(batchKey(b.end()-1), value)})
	}
	return l.rows.commit(ctx, h, puts...)
}

// sign returns a signed checkpoint for the tree, after verifying that the tree is consistent with
// the previous checkpoint.
func (l *Log) sign(ctx context.Context, t *tree, size int64, previous string) (string, error) {
	was, err := ParseCheckpoint(previous)
	if err != nil {
		return "", fmt.Errorf("cannot decode row %s: %w", headRow, err)
	}
	root, err := tlog.TreeHash(was.Size, t.hashes(ctx))
	if err != nil {
		return "", err
	}
	if root != was.Root {
		return "", errCorrupt.WithHint("the first %d entries have a different hash", was.Size)
	}
	if root, err = tlog.TreeHash(size, t.hashes(ctx)); err != nil {
		return "", err
	}
	kv, err := l.rows.Get(ctx, []byte(caspace.LogKeyRow), true)
	if err != nil {
		return "", err
	}
	var seed []byte
	if kv != nil {
		if seed, err = l.secrets.Open(KeyPurpose, caspace.LogKeyRow, kv.Value); err != nil {
			return "", fmt.Errorf("cannot decrypt the key of the certificate log: %w", err)
		}
	}
	if len(seed) != ed25519.SeedSize {
		return "", errCorrupt.WithHint("the log's signing key is missing")
	}
	return signCheckpoint(ed25519.NewKeyFromSeed(seed), size, root)
}
