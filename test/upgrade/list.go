package upgrade

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// listName names the golden data of a member that runs with the files of `holdfast init`.
const listName = "server-list"

// The files of that member's admin.
const (
	listFile     = "files/holdfast.yaml"
	listCodeFile = "files/code"
	applyFile    = "files/apply.yaml"
	exportedFile = "files/exported.yaml" // what the release printed for `apply --export`
)

const declared = `cas:
  web:
    policy: {sans: ["dns:**.example.com"], life: 30d}
    acme: {enabled: true}
  closed:
    acme: {enabled: true}
subjects:
  shop: {etcd-rw: [/shop/]}
  kube: {roles: [kube-apiserver]}
  reduced: {etcd-rw: [/a/, /b/]}
  removed: {etcd-rw: [/c/]}
grants:
  shop: {ca: web, client: true, hosts: [shop.example.com], ttl: 365d}
  revoked: {ca: web, client: true, to: kube, hosts: [kube.example.com], ttl: 365d}
backup: {log-every: 1s}
`

// WriteMemberList creates the golden data of a member list in out. It contains the files of
// `holdfast init`, and the data directory and backups of their only member. The admin has applied a
// file, and has then undone an entry of each kind by hand.
func WriteMemberList(t testkit.TB, binary, out string) error {
	g := newGolden(t, binary, serverWay())
	if err := g.initList(); err != nil {
		return err
	}
	g.useList()
	g.Start()
	if err := steps(
		func() error { return os.WriteFile(g.Path(applyFile), []byte(declared), 0o600) },
		g.cli("apply", "-f", applyFile),
		g.cli("access", "remove", "removed"),
		g.cli("access", "add", "reduced", "--update", "--etcd-rw", "/a/"),
		g.cli("ca", "acme", "closed", "--off"),
		g.cli("ca", "revoke-grant", grantID("revoked")),
		g.cli("ctl", "put", "color", "blue"),
		func() error { return os.WriteFile(g.Path(exportedFile), []byte(g.Must("apply", "--export")), 0o600) },
		func() error { return runJSON(g.Host, &g.record, "upgrade", "status") }, // sets the feature level
		func() error { return awaitCovered(g.Host, g.skew) },
		g.shutDown,
	); err != nil {
		return err
	}
	return g.save(filepath.Join(out, listName))
}

// grantID returns the ID of a declared grant; see docs/formats/pki.md.
func grantID(name string) string {
	sum := sha256.Sum256([]byte("holdfast grant " + name))
	return hex.EncodeToString(sum[:8])
}

// initList runs `holdfast init`, and removes the probe port, whose number is fixed, from its file.
func (g *golden) initList() error {
	// The state keeps this absolute path. It has to lead into every copy of the directory.
	out := g.Must("init", "--out", filepath.Dir(listFile), "--hosts", g.Name+"="+g.Address(clustertest.Public),
		"--datacenter", "golden", "--backup-to", "/proc/self/cwd/"+scheduleDir, "--output", "json")
	var result struct{ Code string }
	if err := json.Unmarshal([]byte(out), &result); err != nil {
		return err
	}
	text, err := os.ReadFile(g.Path(listFile))
	if err != nil {
		return err
	}
	return steps(
		func() error { return os.MkdirAll(g.Path("home"), 0o700) },
		func() error { return os.MkdirAll(g.Path(scheduleDir, ".holdfast-mounted"), 0o700) },
		func() error { return os.WriteFile(g.Path(listCodeFile), []byte(result.Code), 0o600) },
		func() error {
			return os.WriteFile(g.Path(listFile), []byte(strings.Replace(string(text), "probe:", "# probe:", 1)), 0o600)
		},
	)
}

// useList makes the member start with the files of `holdfast init`.
func (s *Server) useList() {
	s.Flags = []string{"--config", s.Path(listFile), "--seal-kek", "file:" + s.Path("files", "kek")}
}
