package clustertest

import (
	"os/exec"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

func TestPreviewGetsItsOwnCommandNames(t *testing.T) {
	echo, err := exec.LookPath("echo")
	testkit.Check(t, err)
	t.Setenv("HOLDFAST_RELEASE_c21bc77", echo)
	preview := Link(t, Release(t, "c21bc77"), "echo")

	for line, want := range map[string]string{
		"backup create /mnt/a":   "backup /mnt/a",
		"backup recovery create": "backup recovery create",
		"ca create web":          "ca init web",
		"cert issue web":         "ca issue web",
		"cert agent dir":         "cert agent dir",
		"rotate kek --to tpm:":   "seal rotate --kek --to tpm:",
		"standby run --replace":  "follow --replace",
		"standby promote":        "follow take-over",
		"standby status":         "follow status",
		"status":                 "status",
	} {
		out, err := testkit.Output(exec.Command(preview, strings.Fields(line)...))
		if got := strings.TrimSpace(out); err != nil || got != want {
			t.Errorf("%s: the preview got %q (%v), want %q", line, got, err, want)
		}
	}
}
