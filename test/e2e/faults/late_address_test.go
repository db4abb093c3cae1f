package faults

import (
	"fmt"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// With slow DHCP, the service starts before its host has an address.
func TestMemberAdvertisesAddressThatAppearsAfterItsStart(t *testing.T) {
	t.Parallel()
	if !clustertest.InNamespaces(t) {
		return
	}
	host := clustertest.New(t, clustertest.Server, 0).NewHost("late")
	awaitPeerURL := func(want string) {
		t.Helper()
		testkit.Eventually(t, "the member list has "+want, func() error {
			list, err := host.Run("ctl", "member", "list")
			if err == nil && !strings.Contains(list, want) {
				return fmt.Errorf("the list is %q", list)
			}
			return err
		})
	}

	host.Spawn("server", "--data-dir", host.DataDir)
	awaitPeerURL("https://127.0.0.1:2380")

	fixture.Run(t, "ip", "address", "add", "192.0.2.7/32", "dev", "lo")
	awaitPeerURL("https://192.0.2.7:2380")
}
