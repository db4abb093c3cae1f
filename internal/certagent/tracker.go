package certagent

import (
	"context"
	"log/slog"
	"reflect"
	"sync"
	"time"

	"holdfast.dev/holdfast/internal/adminapi"
	"holdfast.dev/holdfast/internal/authn"
	"holdfast.dev/holdfast/internal/authority"
	"holdfast.dev/holdfast/internal/wait"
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
	stored  authority.Origin // as last read from the file, or written to it
	current authority.Origin
	unsaved error
}

// NewTracker returns a Tracker for a file with an authority.Origin.
func NewTracker(env authn.Env, file string) *Tracker { return &Tracker{env: env, file: file} }

// Origin returns where the cluster is. If somebody else has changed the file, the file counts.
func (t *Tracker) Origin() (authority.Origin, error) {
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

func sameOrigin(a, b authority.Origin) bool {
	if len(a.Standbys)+len(b.Standbys) == 0 {
		a.Standbys, b.Standbys = nil, nil
	}
	return reflect.DeepEqual(a, b)
}

// Look asks the cluster what to trust, and learns where the cluster is.
func (t *Tracker) Look(ctx context.Context) (authority.Trust, error) {
	before, err := t.Origin()
	if err != nil {
		return authority.Trust{}, err
	}
	trust, now, err := adminapi.Locate(ctx, t.env, before)
	if err == nil || !sameOrigin(before, now) {
		t.keep(now)
	}
	return trust, err
}

// keep uses an origin from now on, and writes it to the file.
func (t *Tracker) keep(o authority.Origin) {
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

// Run looks at the cluster until ctx ends. It is for programs that need nothing but Origin, and that
// report themselves when the cluster does not answer.
func (t *Tracker) Run(ctx context.Context, log *slog.Logger) {
	warned := false
	for again := true; again; again = wait.For(ctx, trackEvery) {
		if _, err := t.Look(ctx); err != nil {
			log.Debug("the cluster cannot be located", "file", t.file, "error", err)
		}
		err := t.Unsaved()
		if err != nil && !warned {
			log.Warn("the cluster's current addresses cannot be stored, so they are lost at the next start", "error", err,
				"hint", "allow this program to write to the directory, or run `holdfast cert agent` on it")
		}
		warned = err != nil
	}
}

func writeOrigin(file string, o authority.Origin) error {
	text, err := o.Text()
	if err == nil {
		_, err = replace(file, text, Attributes{}, 0o600)
	}
	return err
}
