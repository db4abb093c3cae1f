package joining_test

import (
	"crypto/rand"
	"crypto/x509"
	"errors"
	"sync"
	"testing"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func listedRequest(t *testing.T, name string, peerURLs []string) pkitypes.JoinRequest {
	key, err := certs.GenerateKey(rand.Reader)
	testkit.Check(t, err)
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	testkit.Check(t, err)
	return pkitypes.JoinRequest{Name: name, PeerURLs: peerURLs, Hosts: []string{"127.0.0.1"}, PeerCSR: csr, ServeCSR: csr}
}

func TestConcurrentAdmissionsReplaceOnlyLostMember(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	const id = "1111111111111111"
	ctx, members := t.Context(), inprocess.StartServers(t, 3)
	first, urls := members[0].Node, members[0].MemberNamed("m2").PeerURLs
	free := []string{"https://" + inprocess.Address(t)}
	for _, r := range []pkitypes.JoinRequest{listedRequest(t, "m0", free), listedRequest(t, "m2", free), listedRequest(t, "other", urls)} {
		if _, err := first.Authority.Joining.AdmitListed(ctx, id, r); !errors.Is(err, pkitypes.ErrPlaceTaken) {
			t.Fatalf("%s at %s: %v, want the place to be taken", r.Name, r.PeerURLs, err)
		}
	}
	members[2].Stop()
	for lostLearners := range 2 { // the first replacement also loses its disk
		r := listedRequest(t, "m2", urls)
		var answers [2]*pkitypes.JoinResponse
		testkit.Eventually(t, "admission by both members", func() error {
			var errs [2]error
			var group sync.WaitGroup
			for i := range answers {
				group.Go(func() { answers[i], errs[i] = members[i].Node.Authority.Joining.AdmitListed(ctx, id, r) })
			}
			group.Wait()
			return errors.Join(errs[:]...)
		})
		_, err := first.Core.Membership.Members(ctx, member.Self, true)
		testkit.Check(t, err)
		if a, b := answers[0].Member, answers[1].Member; a != b || !first.Core.Membership.IsReplacement(a) {
			t.Fatalf("admitted %x and %x, want one replacement", a, b)
		}
		if n := first.Authority.Removals.Count(); n != lostLearners {
			t.Errorf("%d members were removed, want %d", n, lostLearners)
		}
	}
	if list, err := first.Authority.Joining.DeniedMembers(ctx); err != nil || len(list) > 0 {
		t.Errorf("kept out: %v, %v; want no member", list, err)
	}
}
