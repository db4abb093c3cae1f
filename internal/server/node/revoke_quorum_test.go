package node_test

import (
	"net/http"
	"testing"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
)

func TestMemberRevocationCountsReachableMembers(t *testing.T) {
	t.Parallel()
	one, two, three := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two"), inprocess.NewServer(t, "three")
	inprocess.FormCluster(one, two, three)
	c := one.CAs()

	three.Stop()
	inprocess.Put(t, one.Client(), "k", "with two members")

	for _, name := range []string{"one", "two"} {
		c.Refused(http.StatusConflict, "/member/revoke", admintypes.RevokeBody{CommonName: name}, "would break quorum", "1 of 3", "reconnect three")
	}
	inprocess.Call(t, c, api.Revoke.At("member"), admintypes.RevokeBody{CommonName: "three"})
	inprocess.Put(t, one.Client(), "k", "after the revocation")
}
