package e2e

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/record"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// revokeOnce opens connections of a certificate, revokes it, and returns how long after the call the last one had ended.
func revokeOnce(s *fixture.TestCluster, a *fixture.Revoker, run, connections int) (last, answered time.Duration) {
	s.T.Helper()
	name := fmt.Sprintf("leaver%d", run)
	conf, _ := s.Issue("admin", name)
	last, answered = s.OpenConnections(connections, conf).Cut(a, "admin", name)
	s.DeniedMembers(conf, s.Ports(clustertest.Client))
	return last, answered
}

// TestRevocationClosesLiveConnections: live connections of a revoked certificate are closed on every member, regardless of their protocol. Those of other certificates
// stay open. The limit of one second fails the test only without -short, because CI runs it beside other tests.
func TestRevocationClosesLiveConnections(t *testing.T) {
	t.Parallel()
	runs, count := sample.Pick(1, 20), sample.Pick(25, 200)
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 3, clustertest.Listen(clustertest.ConsulHTTP)))
	bystander, _ := s.Issue("admin", "bystander")
	others := s.OpenConnections(25, bystander)
	operator, _ := s.Issue("admin", "operator")
	a := s.Revoker(operator)
	var lasts, answers []time.Duration
	for run := range runs {
		last, answered := revokeOnce(s, a, run, count)
		lasts, answers = append(lasts, last), append(answers, answered)
	}
	for _, h := range others.All {
		if !h.Live() {
			t.Errorf("%s of another certificate on member %d was cut", h.Kind, h.Member)
		}
	}
	// They not only look alive: an event reaches every watch.
	cl, err := clientv3.New(clientv3.Config{Endpoints: []string{s.Members[1].URL(clustertest.Client)}, TLS: bystander, DialTimeout: 5 * time.Second})
	testkit.Check(t, err)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	_, err = cl.Put(ctx, "k", "v")
	testkit.Check(t, err)
	slices.Sort(lasts)
	slices.Sort(answers)
	t.Logf("%d connections over %d members, %d runs: the last was cut after p50 %v, max %v; the call was answered after p50 %v, max %v",
		count, len(s.Members), runs, lasts[len(lasts)/2], lasts[len(lasts)-1], answers[len(answers)/2], answers[len(answers)-1])
	record.Target(t, "revocation-time", slices.Max(lasts) <= time.Second, "In %d revocations, %d client connections were closed within %s.", runs, count, fixture.Rounded(slices.Max(lasts)))
	if worst := lasts[len(lasts)-1]; !testing.Short() && worst > time.Second {
		t.Errorf("the last connection was closed after %v, want at most 1s", worst)
	}
}
