package node_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/store/replica"
)

// TestReplaceDeadDisk empties the disk of a member and starts it again with a token: it is a member anew, without a person who removes the
// one that it was. The cluster has three voters afterwards, nothing acknowledged is lost, and the certificates of the old one are revoked.
func TestReplaceDeadDisk(t *testing.T) {
	t.Parallel()
	members := servers(t, 3)
	one, last := members[0], members[2]
	put(t, last.client(), "k", "v")
	before := one.memberNamed(last.config.Name)
	held := one.node.RowsForTest(timeout(t), fmt.Sprintf("of/%016x/", before.ID))
	last.stop()
	put(t, one.client(), "k", "v2")
	check(t, os.RemoveAll(last.config.DataDir))
	last.config.Join = one.token()
	last.start()
	wantKey(t, last.client(), "k", "v2")
	after := one.memberNamed(last.config.Name)
	if after.ID == before.ID || after.IsLearner || !slices.Equal(after.PeerURLs, before.PeerURLs) {
		t.Errorf("it was %v and is %v", before, after)
	}
	list, err := one.client().MemberList(timeout(t))
	check(t, err)
	if len(list.Members) != 3 {
		t.Errorf("members: %v", list.Members)
	}
	if held == 0 {
		t.Error("the lost member had no certificates")
	}
	eventually(t, "the lost member's certificates are revoked", func() bool {
		return one.node.RowsForTest(timeout(t), fmt.Sprintf("of/%016x/", before.ID)) == 0
	})
	members[1].stop() // the new one counts
	put(t, one.client(), "k", "v3")
	wantKey(t, last.client(), "k", "v3")
}

// memberNamed is the only member of a name.
func (m *member) memberNamed(name string) *etcdserverpb.Member {
	m.t.Helper()
	list, err := m.anyClient().MemberList(timeout(m.t))
	check(m.t, err)
	named := slices.DeleteFunc(list.Members, func(x *etcdserverpb.Member) bool { return x.Name != name })
	if len(named) != 1 {
		m.t.Fatalf("%d members are called %s", len(named), name)
	}
	return named[0]
}

// TestReinstalledMember starts a member of a static cluster on an empty disk, with its former options. It stops with a hint, and following
// the hint brings it back.
func TestReinstalledMember(t *testing.T) {
	t.Parallel()
	members := etcdCluster(t, 3)
	startAll(members)
	cl := dial(t, members[0])
	put(t, cl, "k", "v")
	last := members[2]
	last.stop()
	check(t, errors.Join(os.RemoveAll(last.config.DataDir), os.Remove(last.config.DataDir+".kek")))
	last.launch()
	<-last.node.Done()
	err := last.node.Wait()
	last.node = nil
	if text := fullText(err); !errors.Is(err, replica.ErrOtherDirectory) || !strings.Contains(text, "`etcdctl member remove ") || strings.Contains(text, "goroutine") {
		t.Fatalf("it ended with %s", text)
	}

	list, err := cl.MemberList(timeout(t))
	check(t, err)
	i := slices.IndexFunc(list.Members, func(m *etcdserverpb.Member) bool { return m.Name == last.config.Name })
	_, err = cl.MemberRemove(timeout(t), list.Members[i].ID)
	check(t, err)
	for err = rpctypes.ErrUnhealthy; errors.Is(err, rpctypes.ErrUnhealthy); { // for its first seconds
		_, err = cl.MemberAdd(timeout(t), last.config.Advertise.Peer.Strings())
	}
	check(t, err)
	check(t, os.RemoveAll(last.config.DataDir))
	last.config.Bootstrap.State = "existing"
	last.start()
	wantKey(t, dial(t, last), "k", "v")
}

// TestCopyOfSoleMember starts a copy of the only member's directory at another address: only the running member can refuse it.
func TestCopyOfSoleMember(t *testing.T) {
	t.Parallel()
	for _, pair := range [][2]*member{{server(t, "one"), server(t, "one")}, {etcdCluster(t, 1)[0], etcdCluster(t, 1)[0]}} {
		one, second := pair[0], pair[1]
		one.config.Seal.KEK = "file:" + one.config.DataDir + ".key"
		second.config.Seal.KEK = one.config.Seal.KEK
		one.start()
		one.stop()
		check(t, os.CopyFS(second.config.DataDir, os.DirFS(one.config.DataDir)))
		one.start()
		second.refuses("another process is already running as this member")
		one.stop()
		second.start() // the first one is gone: this is the member, moved
	}
}

// peerFiles makes a CA and one certificate of it that members of `holdfast etcd` show each other.
func peerFiles(t *testing.T) config.TLSFiles {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "peers"}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		IsCA: true, BasicConstraintsValid: true, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	check(t, err)
	pkcs8, err := x509.MarshalPKCS8PrivateKey(key)
	check(t, err)
	dir := t.TempDir()
	f := config.TLSFiles{CertFile: filepath.Join(dir, "cert"), KeyFile: filepath.Join(dir, "key"), ClientCertAuth: true, TrustedCAFile: filepath.Join(dir, "cert")}
	check(t, os.WriteFile(f.CertFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
	check(t, os.WriteFile(f.KeyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: pkcs8}), 0o600))
	return f
}

// TestReinstalledMemberWithCertificates is taken in anew with the options that it had, because its peer certificate proves who it is. It is
// killed on the way, and goes on.
func TestReinstalledMemberWithCertificates(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"new", "existing"} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			files := peerFiles(t)
			members := etcdCluster(t, 3, func(_ int, c *config.Config) {
				c.TLS.Peer = files
				c.Listen.Peer = config.MustURLs("https://" + c.Listen.Peer[0].Host)
			})
			startAll(members)
			one, last := members[0], members[2]
			cl := dial(t, one)
			put(t, cl, "k", "v")
			before := one.memberNamed(last.config.Name)
			last.stop()
			check(t, errors.Join(os.RemoveAll(last.config.DataDir), os.Remove(last.config.DataDir+".kek")))
			last.config.Bootstrap.State = state
			last.launch() // returns when it has been taken in
			last.stop()
			last.start()
			wantKey(t, dial(t, last), "k", "v")
			after := one.memberNamed(last.config.Name)
			if after.ID == before.ID || after.IsLearner || !slices.Equal(after.PeerURLs, before.PeerURLs) {
				t.Errorf("it was %v and is %v", before, after)
			}
			members[1].stop()
			put(t, cl, "k", "v2")
			wantKey(t, dial(t, last), "k", "v2")
		})
	}
}
