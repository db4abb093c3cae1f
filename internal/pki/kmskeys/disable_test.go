package kmskeys

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/mvcc"
	"holdfast.dev/holdfast/internal/store/replica"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/fuzztest/onemember"
)

type plainSecrets struct{}

func (plainSecrets) Seal(_, _ string, secret []byte) ([]byte, error) {
	return slices.Clone(secret), nil
}
func (plainSecrets) Open(_, _ string, sealed []byte) ([]byte, error) { return sealed, nil }

// rotated is a member with a current key, and a ciphertext of the previous key.
type rotated struct {
	*Keys
	*onemember.Log
	t       *testing.T
	who     policy.Principal
	now     time.Time
	old     pkitypes.Sealed
	catchUp func() // runs once before the next linearizable read
}

func newRotated(t *testing.T) *rotated {
	r := &rotated{t: t, who: policy.NewSystem("test"), now: onemember.Now()}
	c, log := onemember.StartAfter(t, nil, onemember.Now)
	r.Log = log
	c.Attach(r, r)
	r.Keys = New(Options{
		Core: c, Secrets: plainSecrets{}, System: r.who, Cluster: onemember.Cluster, Now: func() time.Time { return r.now }, Rand: rand.Reader,
		Log: slog.New(slog.DiscardHandler), DependsOn: func() []uint64 { return []uint64{0xa, 0xb} },
	})
	var err error
	r.old, err = r.Encrypt(t.Context(), r.who, []byte("seed"))
	r.want(err, nil)
	r.now = r.now.Add(time.Hour)
	_, err = r.Rotate(t.Context(), r.who)
	r.want(err, nil)
	return r
}

func (r *rotated) Status() replica.Status { return r.Log.Status() }

func (r *rotated) ReadIndex(ctx context.Context) (uint64, error) {
	if f := r.catchUp; f != nil {
		r.catchUp = nil
		f()
	}
	return r.Log.ReadIndex(ctx)
}

func (*rotated) Call(context.Context, uint64, string, []byte) ([]byte, error) {
	return nil, errors.ErrUnsupported
}
func (*rotated) Handle(string, replica.Handler) {}

func (r *rotated) want(err, want error) {
	r.t.Helper()
	if !errors.Is(err, want) {
		r.t.Fatalf("got %v, want %v", err, want)
	}
}

func (r *rotated) decrypt() error {
	_, err := r.Decrypt(r.t.Context(), r.who, r.old)
	return err
}

func (r *rotated) disable(key string, force bool) error {
	_, err := r.Disable(r.t.Context(), r.who, pkitypes.DisableKeyRequest{Key: key, Force: force})
	return err
}

// store writes n objects as kube-apiserver encrypts them.
func (r *rotated) store(prefix string, n int, id string) {
	for i := range n {
		value := fmt.Appendf(nil, "k8s:enc:kms:v2:holdfast:\x0a\x01x\x12%c%s", len(id), id)
		_, err := r.o.Core.Put(r.t.Context(), r.who, &state.Put{Space: mvcc.SpaceEtcd, Key: fmt.Appendf(nil, "%s%d", prefix, i), Value: value})
		r.want(err, nil)
	}
}

func TestDisableRefusals(t *testing.T) {
	t.Parallel()
	r := newRotated(t)
	r.want(r.disable("2", true), errCurrent)
	for _, key := range []string{"", "0", "3", "../current", r.old.KeyID + "x"} {
		r.want(r.disable(key, true), errUnknownKey)
	}
	r.store("/other-prefix/secrets/", 1, r.old.KeyID)
	r.want(r.disable("1", false), errInUse)
	r.want(r.decrypt(), nil)
	r.want(r.disable(r.old.KeyID, true), nil)
	r.want(r.decrypt(), errDisabled)
}

func TestDisableAndEnable(t *testing.T) {
	t.Parallel()
	const objects = 2500 // more than one page
	r := newRotated(t)
	r.store("/registry/secrets/", objects, r.old.KeyID)
	r.store("/registry/configmaps/", 3, "a key of another plugin")
	list, err := r.List(t.Context(), r.who)
	r.want(err, nil)
	if k := list.Keys; len(k) != 2 || !list.RecentRotation ||
		k[0] != (pkitypes.KeyInfo{KeyID: r.old.KeyID, Number: 1, Created: onemember.Now(), State: pkitypes.KeyEnabled, Objects: objects}) ||
		k[1] != (pkitypes.KeyInfo{KeyID: k[1].KeyID, Number: 2, Created: r.now, State: pkitypes.KeyCurrent}) {
		t.Fatalf("%+v", list)
	}
	r.store("/registry/secrets/", objects, list.Keys[1].KeyID)
	r.want(r.disable("1", false), nil)
	if hint := fault.From(r.decrypt()).Hint; !strings.HasSuffix(hint, "holdfast kms enable "+r.old.KeyID) {
		t.Errorf("the hint is %q", hint)
	}
	unresolved := func(want int) {
		t.Helper()
		if got, err := r.Unresolved(t.Context(), r.Refusals()); err != nil || len(got) != want {
			t.Fatalf("unresolved: %+v, %v", got, err)
		}
	}
	unresolved(1)
	_, err = r.Enable(t.Context(), r.who, pkitypes.EnableKeyRequest{Key: "1"})
	r.want(err, nil)
	r.want(r.decrypt(), nil)
	r.want(r.disable("1", false), nil)
	unresolved(0) // the attempt was made before the key was enabled
	r.want(r.decrypt(), errDisabled)
	unresolved(1)
	r.now = r.now.Add(refusalMemory + time.Second)
	unresolved(0)
}

// TestLaggingMember applies the row that disables the key only when the member catches up.
func TestLaggingMember(t *testing.T) {
	t.Parallel()
	r := newRotated(t)
	r.catchUp = func() {
		_, err := r.o.Core.Put(t.Context(), r.who, &state.Put{Space: mvcc.SpaceCA, Key: []byte(caspace.DisabledKMSKeyRows + r.old.KeyID), Value: []byte("{}")})
		if err != nil {
			t.Error(err)
		}
	}
	r.want(r.decrypt(), errDisabled)
}

func TestDependsOn(t *testing.T) {
	t.Parallel()
	if got := newRotated(t).old.DependsOn; !slices.Equal(got, []string{"000000000000000a", "000000000000000b"}) {
		t.Errorf("got %q", got)
	}
}
