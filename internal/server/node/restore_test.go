package node_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// recoveryCode creates the recovery code of a cluster's backups.
func (m *testMember) recoveryCode() *seal.Secret {
	m.t.Helper()
	var answer struct{ Code string }
	if code := m.admin(http.MethodPost, "backup/recovery", "{}", &answer); code != http.StatusOK {
		m.t.Fatalf("no recovery code: %d", code)
	}
	secret := seal.NewSecret([]byte(answer.Code))
	return &secret
}

// download sends an administrative GET and returns the answer unchanged.
func (m *testMember) download(path string) (int, []byte) {
	m.t.Helper()
	tr := &http.Transport{DisableKeepAlives: true}
	if strings.HasPrefix(m.Config.Listen.Client[0].String(), "https") {
		tr.TLSClientConfig = m.clientTLS()
	}
	req, err := http.NewRequestWithContext(m.t.Context(), http.MethodGet, m.Config.Listen.Client[0].String()+"/holdfast/v1/"+path, nil)
	check(m.t, err)
	resp, err := (&http.Client{Transport: tr}).Do(req)
	check(m.t, err)
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	check(m.t, err)
	return resp.StatusCode, data
}

func (m *testMember) backup() string {
	m.t.Helper()
	status, data := m.download("backup")
	if status != http.StatusOK {
		m.t.Fatalf("no backup: %d %s", status, data)
	}
	file := filepath.Join(m.t.TempDir(), "cluster.backup")
	check(m.t, os.WriteFile(file, data, 0o600))
	return file
}

// restored creates this member's directory from a backup.
func (m *testMember) restored(o restore.Options) *rebuild.Restored {
	m.t.Helper()
	r, err := m.restore(o)
	check(m.t, err)
	return r
}

func (m *testMember) restore(o restore.Options) (*rebuild.Restored, error) {
	m.t.Helper()
	o.Getenv = func(string) string { return "" }
	from, err := restore.Find(m.t.Context(), o)
	if err != nil {
		return nil, err
	}
	return rebuild.Restore(m.t.Context(), m.Config, m.Env, from, nil)
}

// TestBackupAndRestore loses a whole cluster and restores its backup on another host, with only the recovery code.
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	if status, text := m.download("backup"); status != http.StatusConflict || !strings.Contains(string(text), "backup recovery create") {
		t.Errorf("without a code: %d %s", status, text)
	}
	cl := m.client()
	lease, err := cl.Grant(timeout(t), 3600)
	check(t, err)
	_, err = cl.Put(timeout(t), "leased", "v", clientv3.WithLease(lease.ID))
	check(t, err)
	put(t, cl, "k", "old")
	put(t, cl, "k", "v")
	code := m.recoveryCode()
	token := m.token()
	former := m.clientTLS()
	file := m.backup()
	before, err := cl.Get(timeout(t), "k")
	check(t, err)
	m.Stop()

	next := server(t, "two")
	next.Config.Listen.Public = m.Config.Listen.Public // where the token leads
	r := next.restored(restore.Options{From: file, Keys: backupfile.Keys{Code: code}})
	if r.Revision != before.Header.Revision || !r.RootKey {
		t.Errorf("restored %+v", r)
	}
	if _, err := next.restore(restore.Options{From: file, Keys: backupfile.Keys{Code: code}}); err == nil || !strings.Contains(err.Error(), "already holds a member") {
		t.Errorf("restored over a member: %v", err)
	}
	next.Start()
	again := next.client()
	got, err := again.Get(timeout(t), "k")
	check(t, err)
	if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "v" || got.Kvs[0].ModRevision != before.Kvs[0].ModRevision || got.Kvs[0].Version != 2 {
		t.Errorf("got %v, want %v", got.Kvs, before.Kvs)
	}
	if got.Header.ClusterId == before.Header.ClusterId || got.Header.Revision < before.Header.Revision+1_000_000 {
		t.Errorf("the header is %+v, was %+v", got.Header, before.Header)
	}
	ttl, err := again.TimeToLive(timeout(t), lease.ID, clientv3.WithAttachedKeys())
	check(t, err)
	if ttl.GrantedTTL != 3600 || len(ttl.Keys) != 1 {
		t.Errorf("the lease is %+v", ttl)
	}
	// A watching client is told to read again, whatever revision it has seen.
	for _, since := range []int64{before.Header.Revision, before.Header.Revision + 500} {
		event := <-again.Watch(timeout(t), "k", clientv3.WithRev(since))
		if err := event.Err(); err == nil || event.CompactRevision != got.Header.Revision {
			t.Errorf("a watch since %d: %v, compacted at %d", since, err, event.CompactRevision)
		}
	}
	// Clients keep their certificates.
	wantKey(t, connect(t, clientv3.Config{Endpoints: next.Config.Listen.Client.Strings(), TLS: former}), "leased", "v")
	third := server(t, "three")
	third.Config.Join = token
	third.StartFails("unknown, used up or expired")
	fourth := server(t, "four")
	fourth.Config.Join = next.token()
	fourth.Start()
	wantKey(t, fourth.client(), "k", "v")
	if next.Log.Contains("this member's audit log is missing") {
		t.Error("the restored member misses its audit record")
	}
}

// TestWhoMayBackUp: a backup contains all data, so only an admin may create one.
func TestWhoMayBackUp(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	m.recoveryCode()
	conf, _ := m.as(certs.Request{Profile: certs.ClientProfile, CommonName: "app"})
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}}
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		for _, path := range []string{"backup", "backup/recovery", "backup/schedule", "backup/recovery/prepare", "backup/rotate/commit",
			"backup/recovery/withdraw", "recovery/prepare", "recovery/commit", "recovery/withdraw"} {
			if path == "backup" && method == http.MethodPost || path != "backup" && method == http.MethodGet {
				continue
			}
			req, err := http.NewRequestWithContext(t.Context(), method, m.Config.Listen.Client[0].String()+"/holdfast/v1/"+path, strings.NewReader(`{}`))
			check(t, err)
			resp, err := c.Do(req)
			check(t, err)
			resp.Body.Close()
			if resp.StatusCode != http.StatusForbidden {
				t.Errorf("%s %s by a client: %s", method, path, resp.Status)
			}
		}
	}
}

// TestBackupWithoutQuorum: a backup that may lack acknowledged writes is made only for who asks for it.
func TestBackupWithoutQuorum(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	members := servers(t, 2)
	m := members[0]
	m.recoveryCode()
	members[1].Stop()
	if status, text := m.download("backup"); status != http.StatusServiceUnavailable || !strings.Contains(string(text), "no quorum") || !strings.Contains(string(text), "--local") {
		t.Errorf("without a quorum: %d %s", status, text)
	}
	if status, _ := m.download("backup?local=true"); status != http.StatusOK {
		t.Errorf("what the member has: %d", status)
	}
}

// TestScheduleToBadPlace: the answer says what is wrong with the place, and nothing is scheduled.
func TestScheduleToBadPlace(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	m.recoveryCode()
	file := filepath.Join(t.TempDir(), "file")
	check(t, os.WriteFile(file, nil, 0o600))
	status, text := m.adminAnswer(http.MethodPost, "backup/schedule", fmt.Sprintf(`{"to":%q,"every":86400,"log":1,"keep":86400}`, file))
	if status != http.StatusBadRequest || !strings.Contains(string(text), "cannot write") || !strings.Contains(string(text), "not a directory") {
		t.Errorf("%d %s", status, text)
	}
	var s backuptypes.Status
	if m.admin(http.MethodGet, "backup/schedule", "", &s); s.Schedule != nil {
		t.Errorf("scheduled to %q", s.Schedule.To)
	}
}

// laterState puts one more whole state into the place of a schedule, as the next day brings it.
func (m *testMember) laterState(place string) {
	m.t.Helper()
	_, data := m.download("backup")
	info, err := backupfile.ReadInfo(bytes.NewReader(data))
	check(m.t, err)
	name := backupfile.Name{Kind: backupfile.KindState, Cluster: info.Cluster, Index: info.Index, Time: info.Time}
	check(m.t, os.WriteFile(filepath.Join(place, name.String()), data, 0o600))
}

// TestMoments restores moments between whole states: by time and by revision, with later revocations.
func TestMoments(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	cl := m.client()
	put(t, cl, "k", "before all backups")
	code := m.recoveryCode()
	place := filepath.Join(t.TempDir(), "backups")
	schedule := fmt.Sprintf(`{"to":%q,"every":86400,"log":1,"keep":86400}`, place)
	if status := m.admin(http.MethodPost, "backup/schedule", schedule, nil); status != http.StatusOK {
		t.Fatalf("schedule: %d", status)
	}
	covered := func(since time.Time) {
		t.Helper()
		testkit.Until(t, "a copy of the log", func() bool {
			var s backuptypes.Status
			m.admin(http.MethodGet, "backup/schedule", "", &s)
			return s.Progress != nil && s.Progress.Covered.After(since)
		})

	}
	covered(time.Time{})
	put(t, cl, "k", "first")
	put(t, cl, "k", "second")
	covered(time.Now())
	moment := time.Now()
	_, victim := m.as(certs.Request{Profile: certs.ClientProfile, CommonName: "app"})
	if status := m.admin(http.MethodPost, "ca/authorities/client/revoke", fmt.Sprintf(`{"serial":%q}`, victim.Serial), nil); status != http.StatusOK {
		t.Fatalf("revoke: %d", status)
	}
	put(t, cl, "k", "third")
	last := time.Now()
	covered(last)
	m.laterState(place)
	m.Stop()

	for name, want := range map[string]struct {
		o       restore.Options
		value   string
		revoked int
	}{
		"the newest": {restore.Options{}, "third", 0},
		"a time":     {restore.Options{Time: moment}, "second", 1},
		"a revision": {restore.Options{Revision: 3}, "first", 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := server(t, "x")
			want.o.From, want.o.Keys.Code = place, code
			r := x.restored(want.o)
			if carried(r, "revocation") != want.revoked || r.BackedUpTo != place {
				t.Errorf("%d revocations of later, backed up to %q", carried(r, "revocation"), r.BackedUpTo)
			}
			x.Start()
			wantKey(t, x.client(), "k", want.value)
			testkit.Until(t, "the revocation list has the certificate", func() bool {
				list, _ := x.list("client")
				return len(list.RevokedCertificateEntries) == 1
			})

		})
	}
	x := server(t, "x")
	for name, o := range map[string]restore.Options{
		"before the first": {Time: time.Unix(1e9, 0)}, "after the last": {Time: last.Add(time.Hour)}, "a later revision": {Revision: 99},
		"a revision before the first state": {Revision: 1}, "too old": {MinRevision: 99}, "another cluster": {Cluster: 5},
	} {
		o.From, o.Keys.Code = place, code
		if _, err := x.restore(o); err == nil || !strings.Contains(err.Error(), "no matching backup") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestRestoreEtcd does the same for a cluster of `holdfast etcd`, which stores no secrets.
func TestRestoreEtcd(t *testing.T) {
	t.Parallel()
	m := etcdCluster(t, 1)[0]
	m.Start()
	cl := dial(t, m)
	put(t, cl, "k", "v")
	_, err := cl.RoleAdd(timeout(t), "reader")
	check(t, err)
	resp, err := http.Post(m.Config.Listen.Client[0].String()+"/holdfast/v1/backup/recovery", "application/json", strings.NewReader("{}"))
	check(t, err)
	defer resp.Body.Close()
	var answer struct{ Code string }
	check(t, json.NewDecoder(resp.Body).Decode(&answer))
	code := seal.NewSecret([]byte(answer.Code))
	scheduled, err := http.Post(m.Config.Listen.Client[0].String()+"/holdfast/v1/backup/schedule", "application/json",
		strings.NewReader(fmt.Sprintf(`{"to":%q,"every":86400,"log":5,"keep":86400}`, t.TempDir())))
	check(t, err)
	scheduled.Body.Close()
	if scheduled.StatusCode != http.StatusForbidden {
		t.Errorf("somebody whom nothing identifies sets a schedule: %s", scheduled.Status)
	}
	file := m.backup()
	m.Stop()

	next := etcdCluster(t, 1)[0]
	next.restored(restore.Options{From: file, Keys: backupfile.Keys{Code: &code}})
	next.Start()
	again := dial(t, next)
	wantKey(t, again, "k", "v")
	if _, err := again.RoleGet(timeout(t), "reader"); err != nil {
		t.Errorf("the role is gone: %v", err)
	}
	if _, err := again.RoleAdd(timeout(t), "reader"); err == nil || err.Error() != rpctypes.ErrRoleAlreadyExist.Error() {
		t.Errorf("the role again: %v", err)
	}
}

// TestRestoreReadsEncryptedValues: values under an encryption configuration need no file afterwards.
func TestRestoreReadsEncryptedValues(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.encryptWith("a")
	m.Start()
	put(t, m.client(), "/registry/secrets/x", "secret")
	code := m.recoveryCode()
	file := m.backup()
	if data, err := os.ReadFile(file); err != nil || bytes.Contains(data, []byte("secret/encryption")) {
		t.Errorf("the backup is readable: %v", err)
	}
	m.Stop()
	next := server(t, "two")
	next.restored(restore.Options{From: file, Keys: backupfile.Keys{Code: code}})
	for range 2 { // and after a restart
		next.Start()
		wantKey(t, next.client(), "/registry/secrets/x", "secret")
		put(t, next.client(), "/registry/secrets/y", "new")
		if stored := next.storedAs("/registry/secrets/y"); !strings.HasPrefix(stored, "k8s:enc:") {
			t.Errorf("a new value is stored as %q", stored)
		}
		next.Stop()
	}
}

// TestRestoreInterrupted: an interrupted restore leaves no member behind, and the next attempt starts from the beginning.
func TestRestoreInterrupted(t *testing.T) {
	t.Parallel()
	m := server(t, "one")
	m.Start()
	put(t, m.client(), "k", "v")
	code := m.recoveryCode()
	file := m.backup()
	m.Stop()
	next := server(t, "two")
	ctx, cancel := context.WithCancel(t.Context())
	o := restore.Options{From: file, Keys: backupfile.Keys{Code: code}, Progress: func(int64) { cancel() }, Getenv: os.Getenv}
	from, err := restore.Find(ctx, o)
	check(t, err)
	if _, err := rebuild.Restore(ctx, next.Config, next.Env, from, nil); err == nil {
		t.Fatal("an interrupted restore succeeded")
	}
	next.restored(restore.Options{From: file, Keys: backupfile.Keys{Code: code}})
	next.Start()
	wantKey(t, next.client(), "k", "v")
}

// TestLeftoverMember: a member of the former cluster does not go on beside the restored one when it is given a token, whether a new one or that
// with which it had joined.
func TestLeftoverMember(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one, two := server(t, "one"), server(t, "two")
	one.Start()
	code := one.recoveryCode()
	two.Config.Join = one.token()
	two.Start()
	file := one.backup()
	two.Stop()
	two.Start() // with the token that it has used
	two.Stop()
	one.Stop()
	check(t, os.RemoveAll(one.Config.DataDir))
	one.restored(restore.Options{From: file, Keys: backupfile.Keys{Code: code}})
	one.Start()
	two.StartFails("the join token and the data directory belong to different clusters")
	two.Config.Join = one.token()
	two.StartFails("the join token and the data directory belong to different clusters")
	check(t, os.RemoveAll(two.Config.DataDir))
	two.Start()
}

// TestListNumbersAfterRestore: a list of the restored cluster is newer, by its number, than all of the former one.
func TestListNumbersAfterRestore(t *testing.T) {
	t.Parallel()
	revoke := func(m *testMember) int64 {
		c := m.authorities()
		_, cert := c.certified("client", "", "leaver")
		c.must(http.MethodPost, "/client/revoke", map[string]string{"serial": cert.SerialNumber.Text(16)}, nil)
		list, _ := m.list("client")
		return list.Number.Int64()
	}
	m, next := server(t, "one"), server(t, "two")
	m.Start()
	revoke(m)
	code := m.recoveryCode()
	file := m.backup()
	former := max(revoke(m), revoke(m), revoke(m))
	m.Stop()
	next.restored(restore.Options{From: file, Keys: backupfile.Keys{Code: code}})
	next.Start()
	if number := revoke(next); number <= former {
		t.Errorf("list %d follows list %d", number, former)
	}
}

// carried returns how many changes of a kind a restore has carried over.
func carried(r *rebuild.Restored, kind string) int {
	for _, t := range r.Carried.Kept {
		if t.Kind == kind {
			return t.Count
		}
	}
	return 0
}
