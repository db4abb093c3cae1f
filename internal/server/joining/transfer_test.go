package joining_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/security/audit"
	"holdfast.dev/holdfast/internal/server/datadir"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// goOver has the member join the cluster of the token. It returns the answer, or the refusal with its hint.
func goOver(m *inprocess.Member, token string) (status int, text string) {
	m.T.Helper()
	body, err := json.Marshal(map[string]string{"token": token})
	testkit.Check(m.T, err)
	status, data := m.AdminAnswer(http.MethodPost, "join", string(body))
	return status, string(data)
}

// TestTransferRefused: a member that somebody uses, or whose token does not work, stays what it is, and says what is in the way.
func TestTransferRefused(t *testing.T) {
	t.Parallel()
	one, two := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	two.Config.Listen.Consul = config.MustURLs("https://" + inprocess.Address(t))
	two.Config.Listen.Gossip = inprocess.Address(t)
	one.Start()
	two.Start()
	two.AwaitLog("serving discovery")
	cluster := two.Node.ClusterID()
	good := one.JoinToken()
	refused := func(token, want string) {
		t.Helper()
		if status, text := goOver(two, token); status == http.StatusOK || !strings.Contains(text, want) {
			t.Fatalf("got %d %s; want %q", status, text, want)
		}
	}
	refused("HF1-nonsense", "invalid join token")
	refused(two.JoinToken(), "this member's own cluster")
	void := one.JoinToken()
	testkit.Check(t, one.ClaimToken(t.Context(), void))
	testkit.Check(t, removeUnnamed(t, one))
	refused(void, "did not admit this member")

	cl := two.Client()
	inprocess.Put(t, cl, "k", "v")
	refused(good, "the cluster has a key.")
	_, err := cl.Delete(inprocess.Context(t), "k")
	testkit.Check(t, err)
	lease, err := cl.Grant(inprocess.Context(t), 1000)
	testkit.Check(t, err)
	refused(good, "the cluster has a lease.")
	_, err = cl.Revoke(inprocess.Context(t), lease.ID)
	testkit.Check(t, err)
	_, err = cl.RoleAdd(inprocess.Context(t), "r")
	testkit.Check(t, err)
	refused(good, "the cluster has a role.")
	_, err = cl.RoleDelete(inprocess.Context(t), "r")
	testkit.Check(t, err)
	_, err = cl.UserAdd(inprocess.Context(t), "u", "secret")
	testkit.Check(t, err)
	refused(good, "the cluster has a user.")
	_, err = cl.UserDelete(inprocess.Context(t), "u")
	testkit.Check(t, err)
	two.ConsulRequest(http.MethodPut, "/v1/kv/app/a", "x")
	refused(good, "the cluster has a Consul KV entry.")
	two.ConsulRequest(http.MethodDelete, "/v1/kv/app/a", "")
	two.ConsulRequest(http.MethodPut, "/v1/agent/service/register", `{"Name":"web","Port":80}`)
	refused(good, "the cluster has a service.")
	two.ConsulRequest(http.MethodPut, "/v1/agent/service/deregister/web", "")
	two.ConsulRequest(http.MethodPut, "/v1/catalog/register", `{"Node":"n2","Address":"127.0.0.2"}`)
	refused(good, "the cluster has another node in the catalog.")
	two.ConsulRequest(http.MethodPut, "/v1/catalog/deregister", `{"Node":"n2"}`)

	// What is left names what follows, because none of it can be removed.
	for _, use := range []struct{ path, body, want string }{
		{"kms/rotate", "{}", "keys for API servers"},
		{"backup/recovery", "{}", "a recovery code for its backups"},
		{"backup/schedule", fmt.Sprintf(`{"to":%q,"every":86400,"log":60,"keep":86400}`, t.TempDir()), "a backup schedule"},
		{"ca/authorities", `{"name":"web","mode":"internal"}`, "the CA web"},
	} {
		if status, text := two.AdminAnswer(http.MethodPost, use.path, use.body); status != http.StatusOK {
			t.Fatalf("%s: %d %s", use.path, status, text)
		}
		refused(good, use.want)
	}
	if two.Node.ClusterID() != cluster {
		t.Error("it has another cluster")
	}
	inprocess.Put(t, cl, "still", "there")
	list, err := one.Client().MemberList(inprocess.Context(t))
	testkit.Check(t, err)
	if len(list.Members) != 1 {
		t.Errorf("the other cluster has members of refused attempts: %v", list.Members)
	}
}

// TestTransferAfterRefusal: a refusal of the other cluster does not use the token up. It works once the reason is gone.
func TestTransferAfterRefusal(t *testing.T) {
	t.Parallel()
	one, two := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	one.Start()
	two.Start()
	token := one.JoinToken()
	_, err := one.Client().MemberAddAsLearner(inprocess.Context(t), []string{two.Config.Listen.Peer[0].String(), "https://127.0.0.1:1"})
	testkit.Check(t, err)
	if status, text := goOver(two, token); status == http.StatusOK || !strings.Contains(text, "holdfast member remove") {
		t.Fatalf("%d %s", status, text)
	}
	testkit.Check(t, removeUnnamed(t, one))
	if status, text := goOver(two, token); status != http.StatusOK {
		t.Fatalf("%d %s", status, text)
	}
	if err := two.Wait(); !errors.Is(err, member.ErrStartAgain) {
		t.Fatal(err)
	}
	two.Start()
}

// removeUnnamed removes the members that were admitted and have never started.
func removeUnnamed(t *testing.T, m *inprocess.Member) error {
	cl := m.Client()
	list, err := cl.MemberList(inprocess.Context(t))
	for _, x := range list.Members {
		if x.Name == "" {
			_, rerr := cl.MemberRemove(inprocess.Context(t), x.ID)
			err = errors.Join(err, rerr)
		}
	}
	return err
}

// TestTransferNoAnswer: the other cluster is down, or has other members than the one that is asked.
func TestTransferNoAnswer(t *testing.T) {
	t.Parallel()
	one, two := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	one.Start()
	two.Start()
	token := one.JoinToken()
	one.Stop()
	if status, text := goOver(two, token); status != http.StatusConflict || !strings.Contains(text, "is unreachable") {
		t.Errorf("%d %s", status, text)
	}
	inprocess.Put(t, two.Client(), "k", "v")
	three := inprocess.NewServer(t, "three")
	three.Config.Join = two.JoinToken()
	three.Start()
	one.Start()
	if status, text := goOver(three, one.JoinToken()); status != http.StatusConflict || !strings.Contains(text, "another member, a key") {
		t.Errorf("%d %s", status, text)
	}

	plain := inprocess.NewEtcd(t, 1)[0]
	plain.Start()
	resp, err := http.Post(plain.Config.Listen.Client[0].String()+"/holdfast/v1/join", "application/json", strings.NewReader(`{"token":"x"}`))
	testkit.Check(t, err)
	defer resp.Body.Close()
	if text, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusNotImplemented || !strings.Contains(string(text), "etcdctl member add") {
		t.Errorf("holdfast etcd: %s %s %v", resp.Status, text, err)
	}
}

// TestTransfer: a member that nobody uses becomes one of another cluster, with its sealing key, its recovery code and its audit record. The
// power is cut at every step to the disk: the next start goes on.
func TestTransfer(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one, two := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	one.Start()
	inprocess.Put(t, one.Client(), "k", "v")
	disk := vfs.NewCrashableMem()
	two.Env.FS = disk
	two.Start()
	cl := two.Client()
	inprocess.Put(t, cl, "tried", "v")
	_, err := cl.Delete(inprocess.Context(t), "tried")
	testkit.Check(t, err)
	recovery := inprocess.Call(t, two, api.KeyringCode.Create, api.None{})
	left := admintypes.HexID(two.Node.ClusterID())
	var joined struct{ Left, Cluster, Member string }
	status, text := goOver(two, one.JoinToken())
	if err := json.Unmarshal([]byte(text), &joined); err != nil || status != http.StatusOK || joined.Left != left || joined.Cluster != admintypes.HexID(one.Node.ClusterID()) {
		t.Fatalf("%d %s %v", status, text, err)
	}
	if err := two.Wait(); !errors.Is(err, member.ErrStartAgain) {
		t.Fatalf("it ended with %v\n%s", err, two.Log)
	}

	one.Stop() // nobody is asked any more
	lost := errors.New("the power is gone")
	const done = "this host has left its unused cluster"
	var after *vfs.MemFS
	tries := 0
	for cuts, whole := 0, false; !whole; cuts += 1 + cuts/10 {
		tries++
		fs := disk.CrashClone(vfs.CrashCloneCfg{})
		var writes atomic.Int64
		var cut atomic.Bool
		log := two.History
		logged := len(log.String())
		two.Env.FS = errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if inprocess.ChangesDisk(op.Kind) && writes.Add(1) > int64(cuts) && (cut.Load() || !strings.Contains(log.String()[logged:], done)) {
				cut.Store(true)
				return lost
			}
			return nil
		}))
		err := two.TryLaunch()
		after = fs.CrashClone(vfs.CrashCloneCfg{})
		whole = err == nil
		two.Stop()
		two.Env.FS = after
		if err := two.TryLaunch(); err != nil {
			t.Fatalf("cut at step %d: %v\n%s", cuts, err, two.Log)
		}
		if got := admintypes.HexID(two.Node.ClusterID()); got != joined.Cluster || admintypes.HexID(two.Node.MemberID()) != joined.Member {
			t.Errorf("cut at step %d: it is a member of %s", cuts, got)
		}
		two.Stop()
	}
	if tries < 10 {
		t.Errorf("only %d starts were cut off", tries)
	}

	one.Start()
	two.Start()
	inprocess.WantKey(t, two.Client(), "k", "v")
	f, err := contexts.Load(two.Env.UserConfigDir)
	testkit.Check(t, err)
	if len(f.Contexts) != 1 || f.Current != joined.Cluster {
		t.Errorf("contexts: %+v", f)
	}
	two.Stop()
	code := filepath.Join(t.TempDir(), "code")
	testkit.Check(t, os.WriteFile(code, []byte(recovery.Code), 0o600))
	c := *two.Config
	c.Seal.KEK = "recovery-file:" + code
	d, err := datadir.OpenExisting(&c, two.Env.DataDir())
	testkit.Check(t, err)
	var did []string
	_, err = d.ReadAudit(func(e audit.Event) error { did = append(did, e.Action); return nil })
	testkit.Check(t, errors.Join(err, d.Close()))
	if !slices.Contains(did, "join another cluster") || did[0] != "certificate issue" {
		t.Errorf("the audit record begins anew: %v", did)
	}
}
