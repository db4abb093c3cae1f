package hostcert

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
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/pemfile"
)

// trackEvery is the interval for polling the cluster.
const trackEvery = 5 * time.Second

// Tracker tracks a cluster's members, its roots, and its successor after a failover, on behalf of a
// host-side program. The tracked state is stored in renew.yaml. If the file cannot be written, the
// Tracker continues with its in-memory state. Several programs may share the file. A Tracker is
// safe for concurrent use.
type Tracker struct {
	env  authn.Env
	file string

	mu      sync.Mutex
	stored  pkitypes.Origin // value last read from or written to the file
	current pkitypes.Origin
	unsaved error

	reported   string // the certificate and the digest of the last check-in
	reportedAt time.Time
}

// NewTracker returns a Tracker for a file that contains a pkitypes.Origin.
func NewTracker(env authn.Env, file string) *Tracker { return &Tracker{env: env, file: file} }

// Origin returns the location of the cluster. If another process has changed the file, the file
// takes precedence.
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

// poll fetches the cluster's trust data and updates the cluster's location.
func (t *Tracker) poll(ctx context.Context) (pkitypes.Trust, error) {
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

// keep makes o the current origin and writes it to the file.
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

// Unsaved returns the error that prevented the tracker from updating its file, or nil if the file
// is current.
func (t *Tracker) Unsaved() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.unsaved
}

// checkIn reports the host's CA bundle to the cluster, so that a rotation can identify hosts that
// are out of date. No report is sent if the files are unchanged and the last report is recent, or
// if the program cannot read the key. checkIn must be called from a single goroutine.
func (t *Tracker) checkIn(ctx context.Context, s Store, log *slog.Logger) {
	origin, err := t.Origin()
	if err != nil {
		return
	}
	h, err := s.Load()
	if err != nil {
		return
	}
	bundle, _ := userfile.ReadFile(s.CA, pemfile.MaxSize) // a host without the file counts as out of date
	t.mu.Lock()
	digest := (&pkitypes.Trust{Roots: t.stored.Roots, CA: string(bundle)}).Digest()
	t.mu.Unlock()
	state, now := h.Leaf().SerialNumber.Text(16)+string(digest), t.env.Now()
	if state == t.reported && now.Sub(t.reportedAt).Abs() < pkitypes.CheckInInterval {
		return
	}
	ctx, cancel := wait.WithTimeout(ctx, trackEvery, origin.Members...)
	defer cancel()
	changed := state != t.reported
	t.reported, t.reportedAt = state, now
	switch err := adminclient.NewRenewer(t.env, origin).CheckIn(ctx, h.Leaf(), h.Key, digest); {
	case err == nil && changed:
		log.Info("reported this host's trusted CAs to the cluster")
	case err != nil && !isRefusal(err) && !errors.Is(err, admintypes.ErrNoRoute):
		t.reportedAt = now.Add(reloadRetryDelay - pkitypes.CheckInInterval) // retry soon
		log.Debug("failed to report this host's trusted CAs to the cluster", "error", err)
	}
}

// Run polls the cluster until ctx is done, and checks in with the certificate in the same directory
// as the file. Run is intended for programs that need only Origin and that report an unreachable
// cluster themselves.
func (t *Tracker) Run(ctx context.Context, log *slog.Logger) {
	warned := false
	for again := true; again; again = wait.For(ctx, trackEvery) {
		if _, err := t.poll(ctx); err != nil {
			log.Debug("cannot locate the cluster", "file", t.file, "error", err)
		} else if own := In(filepath.Dir(t.file)); own.Origin == t.file {
			t.checkIn(ctx, own, log)
		}
		err := t.Unsaved()
		if err != nil && !warned {
			log.Warn("cannot save the cluster's current addresses; they will be lost on restart", "error", err,
				"hint", "make the directory writable by this process, or run `holdfast cert agent` for the directory")
		}
		warned = err != nil
	}
}

func writeOrigin(file string, o pkitypes.Origin) error {
	text, err := o.Text()
	if err == nil {
		err = atomicfile.Update(file, text, atomicfile.Attributes{}, 0o600)
	}
	return err
}
