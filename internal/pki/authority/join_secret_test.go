package authority

import (
	"context"
	"errors"
	"slices"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
	"holdfast.dev/holdfast/internal/store/state"
)

const firstSecret, secondSecret = "1111111111111111", "2222222222222222"

func newListedCluster(t *testing.T) *house {
	t.Parallel()
	h := newHouse(t)
	h.o.Core.Membership.BeforeRemoval = h.Joining.DenyMember
	return h
}

func (h *house) listed(name, host string) pkitypes.JoinRequest {
	return pkitypes.JoinRequest{Name: name, PeerURLs: []string{"https://" + host + ":2380"}, Hosts: []string{host}, PeerCSR: h.request(name), ServeCSR: h.request(name)}
}

func (h *house) wantAdmission(id string, r pkitypes.JoinRequest, want error) *pkitypes.JoinResponse {
	h.t.Helper()
	answer, err := h.Joining.AdmitListed(h.t.Context(), id, r)
	if !errors.Is(err, want) {
		h.t.Fatalf("admission of %s at %s: %v, want %v", r.Name, r.PeerURLs, err, want)
	}
	return answer
}

func TestOnlyAdminsManageJoinSecrets(t *testing.T) {
	h, ctx := newListedCluster(t), t.Context()
	for _, who := range []policy.Principal{{}, policy.NewHolder("bob", policy.Certificate{Issuer: "aa", Serial: "02"}, policy.RoleClient, true)} {
		_, rotate := h.Joining.RotateSecret(ctx, who, firstSecret)
		_, readmit := h.Joining.Readmit(ctx, who, "b")
		for i, err := range []error{rotate, readmit, h.Joining.RevokeSecret(ctx, who, firstSecret)} {
			if err == nil || fault.From(err).Kind != fault.Denied {
				t.Errorf("call %d by %v: %v, want a denial", i, who, err)
			}
		}
	}
}

func TestRevokedJoinSecretStaysRevoked(t *testing.T) {
	h, ctx := newListedCluster(t), t.Context()
	r := h.listed("b", "127.0.0.2")
	h.wantAdmission("", r, pkitypes.ErrBadRequest)
	h.wantAdmission(firstSecret, r, nil)
	h.check(h.Joining.RevokeSecret(ctx, h.admin, firstSecret))
	h.check(h.Joining.RegisterSecret(ctx, firstSecret))
	if _, err := h.Joining.RotateSecret(ctx, h.admin, firstSecret); !errors.Is(err, pkitypes.ErrSecretNotNew) {
		t.Errorf("rotation to a revoked secret: %v, want a refusal", err)
	}
	h.wantAdmission(firstSecret, r, pkitypes.ErrSecretRevoked)
	if revoked, err := h.Joining.SecretRevoked(ctx, firstSecret); !revoked {
		t.Errorf("SecretRevoked = false, %v", err)
	}
}

func TestJoinSecretRotationCompletesAfterMemberRegisteredSecret(t *testing.T) {
	h, ctx := newListedCluster(t), t.Context()
	for _, id := range []string{firstSecret, secondSecret} {
		h.check(h.Joining.RegisterSecret(ctx, id))
		if _, err := h.Joining.RotateSecret(ctx, h.admin, firstSecret); !errors.Is(err, pkitypes.ErrSecretNotNew) {
			t.Errorf("rotation to the original secret: %v, want a refusal", err)
		}
	}
	for _, want := range [][]string{{firstSecret}, nil} {
		if n, err := h.Joining.ValidSecrets(ctx); n != 1+len(want) {
			t.Errorf("%d secrets are valid (%v), want %d", n, err, 1+len(want))
		}
		if r, err := h.Joining.RotateSecret(ctx, h.admin, secondSecret); err != nil || !slices.Equal(r.Revoked, want) {
			t.Errorf("rotation revoked %v, %v; want %v", r.Revoked, err, want)
		}
	}
}

func TestRepeatedAdmissionRemovesNoMember(t *testing.T) {
	h := newListedCluster(t)
	r := h.listed("b", "127.0.0.2")
	first, again := h.wantAdmission(firstSecret, r, nil), h.wantAdmission(firstSecret, r, nil)
	if first.Member != again.Member || h.Removals.Count() != 0 {
		t.Errorf("members %x and %x after %d removals, want one member", first.Member, again.Member, h.Removals.Count())
	}
}

func TestRemovedMemberStaysOutUntilReadmitted(t *testing.T) {
	h, ctx := newListedCluster(t), t.Context()
	_, err := h.Joining.RotateSecret(ctx, h.admin, firstSecret)
	h.check(err)
	b := h.wantAdmission(firstSecret, h.listed("b", "127.0.0.2"), nil)
	_, err = h.o.Core.Membership.MemberRemove(ctx, h.admin, b.Member)
	h.check(err)
	h.check(h.Removals.revokeRemoved(ctx))
	for id, want := range []error{pkitypes.ErrSecretNotNew, nil} {
		_, err := h.Joining.RotateSecret(ctx, h.admin, []string{firstSecret, secondSecret}[id])
		e, _ := h.Removals.ExposedKeys(ctx)
		if !errors.Is(err, want) || e.JoinSecret != (want != nil) {
			t.Errorf("rotation %d: %v, want %v; exposed: %v", id, err, want, e.What)
		}
	}
	h.wantAdmission(secondSecret, h.listed("b", "127.0.0.3"), pkitypes.ErrMemberDenied)
	h.wantAdmission(secondSecret, h.listed("c", "127.0.0.2"), pkitypes.ErrMemberDenied)
	_, err = h.Joining.Readmit(ctx, h.admin, "b")
	h.check(err)
	h.wantAdmission(secondSecret, h.listed("b", "127.0.0.3"), nil)
}

func TestRevokedMemberStaysOut(t *testing.T) {
	for reason, want := range map[string]error{"": pkitypes.ErrMemberDenied, "superseded": nil} {
		t.Run(reason, func(t *testing.T) {
			h := newListedCluster(t)
			r := h.listed("b", "127.0.0.2")
			h.wantAdmission(firstSecret, r, nil)
			h.wantAdmission(firstSecret, r, nil) // a second peer certificate
			_, err := h.Revoker.Revoke(t.Context(), h.admin, RevokeRequest{Authority: "member", CommonName: "b", Reason: reason, Force: true})
			h.check(err)
			h.wantAdmission(firstSecret, r, want)
		})
	}
}

func TestNoRevokedJoinSecretSignsBackups(t *testing.T) {
	h, ctx := newListedCluster(t), t.Context()
	h.check(h.Joining.RegisterSecret(ctx, firstSecret))
	for i, want := range []error{pkitypes.ErrSecretSigns, nil} {
		h.Joining.o.SigningSecret = func(context.Context) (string, error) { return []string{firstSecret, ""}[i], nil }
		_, rotate := h.Joining.RotateSecret(ctx, h.admin, secondSecret)
		if revoke := h.Joining.RevokeSecret(ctx, h.admin, firstSecret); !errors.Is(rotate, want) || !errors.Is(revoke, want) {
			t.Errorf("rotation: %v, revocation: %v; want %v", rotate, revoke, want)
		}
	}
}

func TestRemovalThroughEarlierReleaseKeepsOut(t *testing.T) {
	h, ctx := newListedCluster(t), t.Context()
	b := h.wantAdmission(firstSecret, h.listed("b", "127.0.0.2"), nil)
	h.check(h.Joining.space.Write(ctx, []byte(caspace.RemovalReviewRow), []byte("{}"))) // as below keptOutLevel
	h.o.Core.Membership.BeforeRemoval = nil
	_, err := h.o.Core.Membership.MemberRemove(ctx, h.admin, b.Member)
	h.check(errors.Join(err, h.Removals.revokeRemoved(ctx)))
	h.wantAdmission(firstSecret, h.listed("b", "127.0.0.3"), pkitypes.ErrMemberDenied)
	_, err = h.Joining.Readmit(ctx, h.admin, "b")
	h.check(err)
	h.wantAdmission(firstSecret, h.listed("b", "127.0.0.3"), nil)
}

func TestKeepOutRemovesAdmittedReplacement(t *testing.T) {
	h, ctx := newListedCluster(t), t.Context()
	r := h.listed("b", "127.0.0.2")
	next := h.wantAdmission(firstSecret, r, nil)
	_, err := h.o.Core.Membership.MemberUpdate(ctx, h.o.System, h.o.Member, []string{state.SuccessorURL(next.Member)})
	h.check(errors.Join(err, h.Joining.DenyMember(ctx, h.admin, h.o.Member)))
	if !slices.Contains(h.o.Core.RemovedMembers(), next.Member) {
		t.Error("the replacement is still a member")
	}
	h.wantAdmission(firstSecret, r, pkitypes.ErrMemberDenied)
}
