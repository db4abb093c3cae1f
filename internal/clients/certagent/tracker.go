package certagent

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"reflect"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// trackEvery is the time between two looks at the cluster.
const trackEvery = 5 * time.Second

// Tracker is how every program on a host keeps track of its cluster: the members, the roots, and the
// successor after a failover. It stores what it learns in renew.yaml, and uses it even if that file
// cannot be written. Several programs may share the file. It is safe for concurrent use.
type Tracker struct {
	env  authn.Env
	file string

	mu      sync.Mutex
	stored  pkitypes.Origin // as last read from the file, or written to it
	current pkitypes.Origin
	unsaved error

	reported   string // the certificate and the digest of the last check-in
	reportedAt time.Time
}

// NewTracker returns a Tracker for a file with an pkitypes.Origin.
func NewTracker(env authn.Env, file string) *Tracker { return &Tracker{env: env, file: file} }

// Origin returns where the cluster is. If somebody else has changed the file, the file counts.
func (t *Tracker) Origin() (pkitypes.Origin, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o, err := ReadOrigin(t.file)
	if err != nil && t.unsaved == nil {
		return o, err
	}
	if err == nil && !sameOrigin(o, t.stored) {
		t.stored, t.current = o, o
	}
	return t.current, nil
}

func sameOrigin(a, b pkitypes.Origin) bool {
	if len(a.Standbys)+len(b.Standbys) == 0 {
		a.Standbys, b.Standbys = nil, nil
	}
	return reflect.DeepEqual(a, b)
}

// Look asks the cluster what to trust, and learns where the cluster is.
func (t *Tracker) Look(ctx context.Context) (pkitypes.Trust, error) {
	before, err := t.Origin()
	if err != nil {
		return pkitypes.Trust{}, err
	}
	trust, now, err := adminclient.Locate(ctx, t.env, before)
	if err == nil || !sameOrigin(before, now) {
		t.keep(now)
	}
	return trust, err
}

// keep uses an origin from now on, and writes it to the file.
func (t *Tracker) keep(o pkitypes.Origin) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current, t.unsaved = o, nil; sameOrigin(o, t.stored) {
		return
	}
	if t.unsaved = writeOrigin(t.file, o); t.unsaved == nil {
		t.stored = o
	}
}

// Unsaved returns why the file lacks what the tracker has learned; nil if it does not.
func (t *Tracker) Unsaved() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.unsaved
}

// CheckIn tells the cluster what the files of a host trust, so that a rotation can name the hosts that
// are behind. It sends nothing while the files are unchanged and the last report is recent, or if
// the program cannot read the key. Only one goroutine may call it.
func (t *Tracker) CheckIn(ctx context.Context, s Store, log *slog.Logger) {
	origin, err := t.Origin()
	if err != nil {
		return
	}
	h, err := s.loadPair()
	if err != nil {
		return
	}
	bundle, _ := userfile.ReadFile(s.CA, pemfile.MaxSize) // a host without the file is behind
	t.mu.Lock()
	digest := (&pkitypes.Trust{Roots: t.stored.Roots, CA: string(bundle)}).Digest()
	t.mu.Unlock()
	state, now := h.leaf().SerialNumber.Text(16)+string(digest), t.env.Now()
	if state == t.reported && now.Sub(t.reportedAt).Abs() < pkitypes.CheckInEvery {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, trackEvery)
	defer cancel()
	changed := state != t.reported
	t.reported, t.reportedAt = state, now
	switch err := adminclient.NewRenewer(t.env, origin).CheckIn(ctx, h.leaf(), h.key, digest); {
	case err == nil && changed:
		log.Info("reported to the cluster what this host trusts")
	case err != nil && !final(err) && !errors.Is(err, admintypes.ErrNoRoute):
		t.reportedAt = now.Add(reloadRest - pkitypes.CheckInEvery) // soon again
		log.Debug("the cluster was not told what this host trusts", "error", err)
	}
}

// Run looks at the cluster until ctx ends, and checks in with the certificate beside the file. It is
// for programs that need nothing but Origin, and that report themselves when the cluster does not answer.
func (t *Tracker) Run(ctx context.Context, log *slog.Logger) {
	warned := false
	for again := true; again; again = wait.For(ctx, trackEvery) {
		if _, err := t.Look(ctx); err != nil {
			log.Debug("the cluster cannot be located", "file", t.file, "error", err)
		} else if own := In(filepath.Dir(t.file)); own.Origin == t.file {
			t.CheckIn(ctx, own, log)
		}
		err := t.Unsaved()
		if err != nil && !warned {
			log.Warn("the cluster's current addresses cannot be stored, so they are lost at the next start", "error", err,
				"hint", "allow this program to write to the directory, or run `holdfast cert agent` on it")
		}
		warned = err != nil
	}
}

func writeOrigin(file string, o pkitypes.Origin) error {
	text, err := o.Text()
	if err == nil {
		_, err = replace(file, text, Attributes{}, 0o600)
	}
	return err
}
