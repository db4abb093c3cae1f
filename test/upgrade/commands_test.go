package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// Each line is a command that must succeed. "> FILE" saves its output, "| TEXT" must appear in its
// output, and "! TEXT" must appear in its error instead. A command after "retry" may have to wait for
// background work.
const (
	commandsOfAllModes = `
upgrade status | feature level
upgrade finish ! upgrade
backup recovery create
backup recovery show
backup create manual.backup
backup status
rotate backup --yes --code-out new-code
audit show | backup
audit keys
audit verify
seal status --endpoints unix://$SOCKET | file:
rotate data-keys --endpoints unix://$SOCKET
seal verify --endpoints unix://$SOCKET`

	commandsOfClientPort = `
status | m0
status -o json | "members"
member list | m0
upgrade check
read-only on
read-only off
standby forget site-b ! standby not found`

	commandsOfEtcd = `
access list
ca list ! permission denied
token create ! permission denied
kms status ! permission denied`

	commandsOfServer = `
token create --ttl 12h | HF1-
access add app --etcd-rw /app/ --out app
access list | app
access show app | /app/
access check app write /app/color
ca list --client-cert app/cert.pem --client-key app/key.pem ! permission denied
access remove app
ca create web --mode self-signed
ca create corp --mode external --csr-out corp.csr
ca list | corp
ca show web | self-signed
ca show missing ! no CA with that name
ca policy web > web.yaml
ca policy web --set web.yaml --dry-run
ca policy web --max-ttl 100d
cert issue web --profile server --name db --host db.example.com --out db
ca sign web --profile client --csr corp.csr --out corp.pem ! policy refuses
cert renew db --new-key
cert list web | db
cert list --name db.example.com --expiring 200d | db
cert list --connected | admin
ca grant web --to ci --profile server --host *.ci.example.com > token
cert issue web --token-file token --profile server --name a.ci.example.com --host a.ci.example.com --out ci
ca grants web | ci
ca acme web --on --external | /acme/web/directory
ca acme web --new-key
ca est web --on | /.well-known/est/web
credential list | acme-key
ca log checkpoint > checkpoint
ca log verify checkpoint
ca log list | db
ca log prove db/cert.pem --checkpoint checkpoint
cert revoke web --cert db/cert.pem --reason superseded
ca crl web -o pem | X509 CRL
ca export web --out web.age
ca import old --cert old.pem --key old.key
ca disable old
ca disable old --undo
rotate ca web
rotate status web --holders
rotate ca web --cancel
kms enroll plane --out kms
kms status
rotate kms
kms keys | current
kms disable 1 --force
kms enable 1
seal status --all-members | file:
seal recovery create > seal-code
seal slots list | recovery
seal encryption status
backup schedule $DIR --every 6h
backup schedule --keep 30d
retry backup status --check
backup list
backup schedule none
rotate --all --dry-run
retry rotate gossip
rotate secret
rotate status
context remove-key
status | m0`

	commandsOfStandby = `
retry standby status --check
standby reseed
standby promote`
)

// exchangeCommands runs the commands of a release against today's servers, and today's commands
// against the servers of that release.
func exchangeCommands(t *testing.T, release release) {
	released, today := clustertest.Release(t, release.commit), clustertest.Binary(t)
	for name, binary := range map[string]struct {
		cli, server string
		level       uint32 // the server's highest feature level
	}{"released-cli": {released, today, state.MaxLevel}, "released-server": {today, released, uint32(release.level)}} {
		for mode, script := range map[clustertest.Mode]string{
			clustertest.Server: commandsOfAllModes + commandsOfClientPort + commandsOfServer,
			clustertest.Etcd:   commandsOfAllModes + commandsOfClientPort + commandsOfEtcd,
			clustertest.Consul: commandsOfAllModes,
		} {
			t.Run(name+"/"+string(mode), func(t *testing.T) {
				t.Parallel()
				socket := filepath.Join(testkit.SocketDir(t), "admin.sock")
				c := clustertest.New(t, mode, 1, clustertest.Flags("--admin-socket", socket))
				switch c.Admin.Binary = binary.server; mode {
				case clustertest.Server:
					clustertest.Listen(clustertest.Gossip)(c.Admin)
					testca.New(t, "old").Write(c.Path("old.pem"), c.Path("old.key"))
				case clustertest.Etcd:
					c.CA, c.Admin.Env = nil, []string{"HOLDFAST_ENDPOINTS=http://" + c.Admin.Address(clustertest.Client)}
				case clustertest.Consul:
					c.Admin.Env = []string{"HOLDFAST_ENDPOINTS=" + c.Admin.URL(clustertest.ConsulHTTP)}
				}
				c.Start()
				// A new cluster raises its feature level just after it starts, and reports no upgrade meanwhile.
				testkit.Until(t, "the highest feature level is active", func() bool {
					v, err := c.Admin.View()
					return err == nil && v.Level == binary.level
				})
				c.Admin.Binary = binary.cli
				runCommands(t, c, c.Admin, strings.NewReplacer("$SOCKET", socket, "$DIR", testkit.TempDir(t)).Replace(script))
			})
		}
		// In a pod, a piped code is committed with a field that released servers reject.
		t.Run(name+"/pod", func(t *testing.T) {
			t.Parallel()
			c := clustertest.Start(t, clustertest.Server, 1, func(h *clustertest.Host) { h.Binary = binary.server })
			c.Admin.Binary, c.Admin.Env = binary.cli, append(c.Admin.Env, "KUBERNETES_SERVICE_HOST=127.0.0.1")
			runCommands(t, c, c.Admin, "backup recovery create\nrotate backup --yes\nbackup create manual.backup")
		})
		t.Run(name+"/standby", func(t *testing.T) {
			t.Parallel()
			c := clustertest.Start(t, clustertest.Server, 1, func(h *clustertest.Host) { h.Binary = binary.server })
			standby := c.NewStandby("standby")
			standby.Binary, standby.DataDir = binary.server, filepath.Join(testkit.SocketDir(t), "data")
			standby.Start()
			standby.Binary = binary.cli
			runCommands(t, c, standby, commandsOfStandby, "--data-dir", standby.DataDir)
		})
	}
}

func runCommands(t *testing.T, c *clustertest.Cluster, h *clustertest.Host, script string, flags ...string) {
	for line := range strings.SplitSeq(strings.TrimSpace(script), "\n") {
		command, file, save := strings.Cut(line, " > ")
		command, want, _ := strings.Cut(command, " | ")
		command, refusal, refused := strings.Cut(command, " ! ")
		args := append(strings.Fields(command), flags...)
		if args[0] == "retry" {
			h.Retry(args[1:]...)
			continue
		}
		out, err := h.Run(args...)
		if (err != nil) != refused || !strings.Contains(out, want+refusal) {
			t.Errorf("%s: got the error %v and the output:\n%s", line, err, out)
		}
		if save {
			testkit.Check(t, os.WriteFile(c.Path(file), []byte(out), 0o600))
		}
	}
}
