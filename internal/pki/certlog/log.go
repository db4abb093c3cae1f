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
	"holdfast.dev/holdfast/internal/store/core"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/store/storage"
)

var (
	errBehind  = fault.New(fault.Unavailable, "the certificate log is still taking in earlier certificates")
	errDamaged = fault.New(fault.Conflict, "the rows of the certificate log do not match its checkpoint")
)

const (
	// level is the feature level at which the log begins. Earlier releases would take its rows for data of users.
	level = state.SecretLevel
	// stepBytes is how many bytes of records one transaction appends, and maxSteps how many transactions one call makes: neither the store
	// nor the leader's other work has to wait for a million records from before.
	stepBytes = 512 << 10
	maxSteps  = 64
)

// Secrets seals the log's key under the cluster secret.
type Secrets interface {
	Seal(purpose, place string, secret []byte) ([]byte, error)
	Open(purpose, place string, sealed []byte) ([]byte, error)
}

// Log is the cluster's log on one member. It is safe for concurrent use. Its callers check rights.
type Log struct {
	rows    rows
	secrets Secrets
	rand    io.Reader
	// through is head.Through, or more if no record was written after that. It is not stored, or an idle cluster would write for ever.
	through atomic.Int64
}

// New returns the log of a cluster. system is the cluster itself, which writes the rows.
func New(c *core.Core, system policy.Principal, secrets Secrets, rand io.Reader) *Log {
	return &Log{rows: rows{c, system}, secrets: secrets, rand: rand}
}

// Append appends the records that are not in the log yet, or the first of them if they are many. The leader calls it every second.
func (l *Log) Append(ctx context.Context) error {
	_, err := l.catchUp(ctx, true)
	if errors.Is(err, errBehind) || errors.Is(err, state.ErrFeatureLevel) {
		return nil
	}
	return err
}

// catchUp returns a head that has all records from before the call.
func (l *Log) catchUp(ctx context.Context, serializable bool) (head, error) {
	h, goal, err := l.rows.head(ctx, serializable)
	if err != nil {
		return h, err
	}
	for range maxSteps {
		through := l.through.Load() // before the head is read, which is then at least as new
		if h, _, err = l.rows.head(ctx, true); err != nil {
			return h, err
		}
		h.Through = max(h.Through, through)
		switch {
		case h.written == 0:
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
	return h, errBehind.WithHint("it has %d so far, and goes on by itself: try again in a minute", h.Size)
}

// begin makes the key and the empty log.
func (l *Log) begin(ctx context.Context) error {
	s, err := l.rows.core.Status(ctx, l.rows.system)
	if err != nil {
		return err
	}
	if s.FeatureLevel < level {
		return state.ErrFeatureLevel.WithHint("the log begins, with all certificates from before, once the upgrade is finished: holdfast upgrade status")
	}
	_, key, err := ed25519.GenerateKey(l.rand)
	if err != nil {
		return err
	}
	sealed, err := l.secrets.Seal(KeyPurpose, KeyRow, key.Seed())
	if err != nil {
		return err
	}
	empty, err := signCheckpoint(key, 0, sha256.Sum256(nil))
	if err != nil {
		return err
	}
	return l.rows.commit(ctx, head{Checkpoint: empty}, put([]byte(KeyRow), sealed))
}

// step appends the next records, up to the revision goal at most.
func (l *Log) step(ctx context.Context, h head, goal int64) error {
	inGap := h.Gap != nil
	records, err := l.rows.next(ctx, &h, goal)
	if err != nil {
		return fmt.Errorf("the records for the certificate log: %w", err)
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
		puts = append(puts, put(batchKey(b.end()-1), value))
	}
	return l.rows.commit(ctx, h, puts...)
}

// sign returns the checkpoint of a tree, if that continues the former checkpoint.
func (l *Log) sign(ctx context.Context, t *tree, size int64, former string) (string, error) {
	was, err := ParseCheckpoint(former)
	if err != nil {
		return "", fmt.Errorf("the row %s: %w", headRow, err)
	}
	root, err := tlog.TreeHash(was.Size, t.hashes(ctx))
	if err != nil {
		return "", err
	}
	if root != was.Root {
		return "", errDamaged.WithHint("the first %d entries have another hash", was.Size)
	}
	if root, err = tlog.TreeHash(size, t.hashes(ctx)); err != nil {
		return "", err
	}
	kv, err := l.rows.first(ctx, mvcc.Query{Span: storage.KeySpan([]byte(KeyRow))})
	if err != nil {
		return "", err
	}
	var seed []byte
	if kv != nil {
		if seed, err = l.secrets.Open(KeyPurpose, KeyRow, kv.Value); err != nil {
			return "", fmt.Errorf("the key of the certificate log: %w", err)
		}
	}
	if len(seed) != ed25519.SeedSize {
		return "", errDamaged.WithHint("its key is missing")
	}
	return signCheckpoint(ed25519.NewKeyFromSeed(seed), size, root)
}
