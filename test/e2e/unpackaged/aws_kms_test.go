package unpackaged

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http/httptest"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// awsLab is a member whose KEK is behind the real aws-encryption-provider and a mock of AWS KMS.
type awsLab struct {
	*fixture.LoadedCluster
	t        *testing.T
	cloud    providertest.Cloud
	endpoint string
	shared   bool // one process serves all keys
	plugins  []*testkit.Process
}

func awsKey(name string) string { return "arn:aws:kms:us-west-2:111122223333:key/" + name }

// serve replaces the running plugins with plugins that serve the given key at each location.
func (a *awsLab) serve(keys map[string]string) {
	for _, p := range a.plugins {
		testkit.Check(a.t, p.Stop())
	}
	a.plugins = nil
	var groups [][]string
	for at, key := range keys {
		groups = append(groups, []string{"--key=" + awsKey(key), "--listen=" + strings.TrimPrefix(at, "kms:")})
	}
	if a.shared {
		groups = [][]string{slices.Concat(groups...)}
	}
	for _, args := range groups {
		// Without a region and credentials, the plugin would ask the instance metadata service.
		args = append(args, "--region=us-west-2", "--kms-endpoint="+a.endpoint, fmt.Sprint("--health-port=127.0.0.1:", testkit.FreePort(a.t)))
		cmd := exec.Command(fixture.Program(a.t, "aws-encryption-provider"), args...)
		cmd.Env = []string{"HOME=" + a.t.TempDir(), "AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID=dummy", "AWS_SECRET_ACCESS_KEY=dummy"}
		a.plugins = append(a.plugins, testkit.Spawn(a.t, cmd))
	}
	for at := range keys {
		testkit.Eventually(a.t, "the plugin listens", func() error {
			c, err := net.Dial("unix", strings.TrimPrefix(at, "kms:"))
			if err != nil {
				return err
			}
			return c.Close()
		})
	}
}

func (a *awsLab) rotate(outcome string, args ...string) {
	a.t.Helper()
	var r struct{ Outcome string }
	testkit.Check(a.t, json.Unmarshal([]byte(a.Must(append([]string{"rotate", "kek", "-o", "json"}, args...)...)), &r))
	if r.Outcome != outcome {
		a.t.Fatalf("rotate kek %v is %s, want %s", args, r.Outcome, outcome)
	}
}

func (a *awsLab) wantSlots(locations ...string) {
	a.t.Helper()
	if slots := a.MustKeysOf(0).Slots; !slices.EqualFunc(slots, locations, func(s admintypes.SealSlot, at string) bool { return s.Key == at }) {
		a.t.Fatalf("slots %+v, want %v", slots, locations)
	}
}

// startsWithOnly restarts the member while all other keys are disabled.
func (a *awsLab) startsWithOnly(key string) {
	a.t.Helper()
	a.cloud.Only(awsKey(key))
	a.RestartAll()
	a.cloud.Only("")
	a.NothingLost(0)
}

// TestAWSKeyRotationLosesNoData follows both options for a key rotation in the plugin's README, and then moves
// away from disabled keys.
func TestAWSKeyRotationLosesNoData(t *testing.T) {
	for name, shared := range map[string]bool{"one plugin": true, "two plugins": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := &awsLab{t: t, shared: shared}
			kms := httptest.NewServer(&a.cloud)
			t.Cleanup(kms.Close)
			a.endpoint = kms.URL
			first, second, source := "kms:"+fixture.SocketPath(t), "kms:"+fixture.SocketPath(t), t.TempDir()+"/kek"
			list := func(locations ...string) {
				fixture.ReplaceFile(t, source+"-data", []byte(strings.Join(locations, "\n")))
			}
			list(first)
			testkit.Check(t, os.Symlink(source+"-data", source)) // like a Secret, which the member cannot replace
			a.serve(map[string]string{first: "a"})
			a.LoadedCluster = fixture.NewLoadedCluster(fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1, clustertest.Flags("--seal-kek", "file:"+source))))

			t.Log("add the new key, switch the order, re-encrypt, and remove the previous key")
			a.serve(map[string]string{first: "a", second: "b"})
			list(first, second)
			a.RestartAll()
			a.wantSlots(first, second)
			list(second, first)
			a.rotate("complete")
			a.startsWithOnly("a")
			a.startsWithOnly("b")
			a.rotate("pending", "--to", second)
			list(second)
			a.serve(map[string]string{second: "b"})
			a.wantSlots(second)
			a.startsWithOnly("b")

			t.Log("move away from a disabled key")
			a.serve(map[string]string{first: "c", second: "b"})
			a.cloud.Set(awsKey("b"), providertest.Disabled)
			a.Admin.Refused([]string{"seal", "verify"}, "DisabledException")
			a.rotate("pending", "--to", first)
			list(first)
			a.wantSlots(first)
			a.startsWithOnly("c")

			t.Log("change the key behind one socket, before and after the previous key is disabled")
			a.serve(map[string]string{first: "d"})
			a.wantSlots(first)
			a.startsWithOnly("d")
			a.cloud.Set(awsKey("d"), providertest.Disabled)
			a.serve(map[string]string{first: "e"})
			a.rotate("complete")
			a.wantSlots(first)
			a.startsWithOnly("e")
		})
	}
}
