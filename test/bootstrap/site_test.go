package bootstrap

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/atomicfile"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// site is a cluster whose members have the same cluster section.
type site struct {
	*clustertest.Cluster
	t       *testing.T
	secret  string
	extra   string   // further keys of the cluster section
	network *network // if nil, members connect directly
}

func newSite(t *testing.T, size int) *site {
	s := &site{t: t, Cluster: clustertest.New(t, clustertest.Server, size)}
	secret, err := certs.NewJoinSecret(rand.Reader)
	testkit.Check(t, err)
	s.secret = secret.Text()
	testkit.Check(t, os.WriteFile(s.Path("join-secret"), []byte(s.secret), 0o600))
	return s
}

// configure writes the files of all members.
func (s *site) configure() {
	var list []string
	for _, h := range s.Members {
		list = append(list, fmt.Sprintf("%q", h.Name+"="+s.network.address(h, clustertest.Public)))
	}
	for _, h := range s.Members {
		text := fmt.Sprintf("cluster: {members: [%s], secret-file: %q, %s}\n", strings.Join(list, ", "), s.Path("join-secret"), s.extra)
		if s.network != nil {
			text += fmt.Sprintf("advertise: {peer: %q}\n", "https://"+s.network.address(h, clustertest.Peer))
		}
		testkit.Check(s.t, atomicfile.Write(h.Path("holdfast.yaml"), []byte(text), 0o600))
		if !slices.Contains(h.Flags, "--config") {
			h.Flags = append(h.Flags, "--config", h.Path("holdfast.yaml"))
		}
	}
}

// launch starts the members that are not running.
func (s *site) launch() {
	s.configure()
	for _, h := range s.Members {
		if !h.Running() {
			h.Launch()
		}
	}
}

// up is like launch, and waits until the cluster reports no problem with its list.
func (s *site) up() {
	s.t.Helper()
	s.launch()
	s.Settle()
	for _, h := range s.Members {
		h.Eventually(h.Name+" reports no problem with the list", func() error {
			for _, n := range s.status(h).Needs {
				if n.Reason != "removed-host-access" {
					return fmt.Errorf("%+v", n)
				}
			}
			return nil
		})
		if h.Log.Contains(s.secret) {
			s.t.Errorf("%s has logged the join secret", h)
		}
	}
}

func (s *site) status(h *clustertest.Host) (status admintypes.Status) {
	h.Eventually(h.Name+" reports its status", func() error { return h.Call(clustertest.Client, "GET /holdfast/v1/status", nil, &status) })
	return status
}

// wipe kills hosts and deletes their disks.
func (s *site) wipe(hosts ...*clustertest.Host) {
	for _, h := range hosts {
		h.Kill()
		testkit.Check(s.t, errors.Join(os.RemoveAll(h.DataDir), os.RemoveAll(h.Path("home", ".config"))))
	}
}

// reports waits until `holdfast status --check` fails with the given text.
func (s *site) reports(h *clustertest.Host, text string) {
	s.t.Helper()
	h.Eventually(fmt.Sprintf("the status on %s contains %q", h, text), func() error {
		if out, err := h.Run("status", "--check"); err == nil || !strings.Contains(out, text) {
			return fmt.Errorf("%v: %s", err, out)
		}
		return nil
	})
}

// force declares the recovery that the status of survivor suggests.
func (s *site) force(survivor *clustertest.Host) {
	s.reports(survivor, "cluster.force.survivor to "+survivor.Name)
	s.extra = fmt.Sprintf("force: {survivor: %s, generation: %s}", survivor, s.status(survivor).Generation)
}
