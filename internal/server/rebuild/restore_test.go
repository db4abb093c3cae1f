package rebuild_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/backuptypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/layout"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/seal"
	"holdfast.dev/holdfast/internal/server/rebuild"
	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestBackupAndRestore loses a whole cluster and restores its backup on another host, with only the recovery code.
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	if status, text := m.AdminAnswer(http.MethodGet, "backup", ""); status != http.StatusConflict || !strings.Contains(string(text), "backup recovery create") {
		t.Errorf("without a code: %d %s", status, text)
	}
	cl := m.Client()
	lease, err := cl.Grant(inprocess.Context(t), 3600)
	testkit.Check(t, err)
	_, err = cl.Put(inprocess.Context(t), "leased", "v", clientv3.WithLease(lease.ID))
	testkit.Check(t, err)
	inprocess.Put(t, cl, "k", "old")
	inprocess.Put(t, cl, "k", "v")
	code := m.RecoveryCode()
	token := m.JoinToken()
	former := m.ClientTLS()
	file := m.Backup()
	before, err := cl.Get(inprocess.Context(t), "k")
	testkit.Check(t, err)
	m.Stop()

	next := inprocess.NewServer(t, "two")
	next.Config.Listen.Public = m.Config.Listen.Public // where the token leads
	r := next.Restore(restore.Options{From: file, Keys: backupfile.Keys{Code: code}})
	if r.Revision != before.Header.Revision || !r.RootKey {
		t.Errorf("restored %+v", r)
	}
	wantDeclaredAsRestored(t, next.Config.DataDir)
	if _, err := next.TryRestore(restore.Options{From: file, Keys: backupfile.Keys{Code: code}}); err == nil || !strings.Contains(err.Error(), "already holds a member") {
		t.Errorf("restored over a member: %v", err)
	}
	next.Start()
	again := next.Client()
	got, err := again.Get(inprocess.Context(t), "k")
	testkit.Check(t, err)
	if len(got.Kvs) != 1 || string(got.Kvs[0].Value) != "v" || got.Kvs[0].ModRevision != before.Kvs[0].ModRevision || got.Kvs[0].Version != 2 {
		t.Errorf("got %v, want %v", got.Kvs, before.Kvs)
	}
	if got.Header.ClusterId == before.Header.ClusterId || got.Header.Revision < before.Header.Revision+1_000_000 {
		t.Errorf("the header is %+v, was %+v", got.Header, before.Header)
	}
	ttl, err := again.TimeToLive(inprocess.Context(t), lease.ID, clientv3.WithAttachedKeys())
	testkit.Check(t, err)
	if ttl.GrantedTTL != 3600 || len(ttl.Keys) != 1 {
		t.Errorf("the lease is %+v", ttl)
	}
	// A watching client is told to read again, whatever revision it has seen.
	for _, since := range []int64{before.Header.Revision, before.Header.Revision + 500} {
		event := <-again.Watch(inprocess.Context(t), "k", clientv3.WithRev(since))
		if err := event.Err(); err == nil || event.CompactRevision != got.Header.Revision {
			t.Errorf("a watch since %d: %v, compacted at %d", since, err, event.CompactRevision)
		}
	}
	// Clients keep their certificates.
	inprocess.WantKey(t, inprocess.Connect(t, clientv3.Config{Endpoints: next.Config.Listen.Client.Strings(), TLS: former}), "leased", "v")
	third := inprocess.NewServer(t, "three")
	third.Config.Join = token
	third.StartFails("unknown, used up or expired")
	fourth := inprocess.NewServer(t, "four")
	fourth.Config.Join = next.JoinToken()
	fourth.Start()
	inprocess.WantKey(t, fourth.Client(), "k", "v")
	if next.Log.Contains("this member's audit log is missing") {
		t.Error("the restored member misses its audit record")
	}
}

// wantDeclaredAsRestored compares the files that a restore has left with their declarations.
func wantDeclaredAsRestored(t *testing.T, dir string) {
	t.Helper()
	for _, sub := range []string{".", layout.Sealed} {
		entries, err := os.ReadDir(filepath.Join(dir, sub))
		testkit.Check(t, err)
		for _, e := range entries {
			if f := layout.Lookup(sub, e.Name()); f.Name == "" || f.Restore == layout.Drop {
				t.Errorf("the restore has written %s/%s, want only files that are declared as Recreate or Keep", sub, e.Name())
			}
		}
	}
}

// TestWhoMayBackUp: a backup contains all data, so only an admin may create one.
func TestWhoMayBackUp(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	m.RecoveryCode()
	conf, _ := m.IssueTLS(certs.Request{Profile: certs.ClientProfile, CommonName: "app"})
	c := &http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}}
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		for _, path := range []string{"backup", "backup/recovery", "backup/schedule", "backup/recovery/prepare", "backup/rotate/commit",
			"backup/recovery/withdraw", "recovery/prepare", "recovery/commit", "recovery/withdraw"} {
			if path == "backup" && method == http.MethodPost || path != "backup" && method == http.MethodGet {
				continue
			}
			req, err := http.NewRequestWithContext(t.Context(), method, m.Config.Listen.Client[0].String()+"/holdfast/v1/"+path, strings.NewReader(`{}`))
			testkit.Check(t, err)
			resp, err := c.Do(req)
			testkit.Check(t, err)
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
	members := inprocess.StartServers(t, 2)
	m := members[0]
	m.RecoveryCode()
	members[1].Stop()
	if status, text := m.AdminAnswer(http.MethodGet, "backup", ""); status != http.StatusServiceUnavailable || !strings.Contains(string(text), "no quorum") || !strings.Contains(string(text), "--local") {
		t.Errorf("without a quorum: %d %s", status, text)
	}
	if status, _ := m.AdminAnswer(http.MethodGet, "backup?local=true", ""); status != http.StatusOK {
		t.Errorf("what the member has: %d", status)
	}
}

// TestScheduleToBadPlace: the answer says what is wrong with the place, and nothing is scheduled.
func TestScheduleToBadPlace(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	m.RecoveryCode()
	file := filepath.Join(t.TempDir(), "file")
	testkit.Check(t, os.WriteFile(file, nil, 0o600))
	status, text := m.AdminAnswer(http.MethodPost, "backup/schedule", fmt.Sprintf(`{"to":%q,"every":86400,"log":1,"keep":86400}`, file))
	if status != http.StatusBadRequest || !strings.Contains(string(text), "cannot write") || !strings.Contains(string(text), "not a directory") {
		t.Errorf("%d %s", status, text)
	}
	if s := inprocess.Call(t, m, api.BackupStatus, api.None{}); s.Schedule != nil {
		t.Errorf("scheduled to %q", s.Schedule.To)
	}
}

// laterState puts one more whole state into the place of a schedule, as the next day brings it.
func laterState(m *inprocess.Member, place string) {
	m.T.Helper()
	_, data := m.AdminAnswer(http.MethodGet, "backup", "")
	info, err := backupfile.ReadInfo(bytes.NewReader(data))
	testkit.Check(m.T, err)
	name := backupfile.Name{Kind: backupfile.KindState, Cluster: info.Cluster, Index: info.Index, Time: info.Time}
	testkit.Check(m.T, os.WriteFile(filepath.Join(place, name.String()), data, 0o600))
}

// awaitBackup waits until the scheduled backups cover the given time.
func awaitBackup(m *inprocess.Member, since time.Time) {
	m.T.Helper()
	testkit.Until(m.T, "an incremental backup", func() bool {
		s, _ := api.BackupStatus.Call(m.T.Context(), m, api.None{})
		return s.Progress != nil && s.Progress.Covered.After(since)
	})
}

// TestMoments restores moments between whole states: by time and by revision, with later revocations.
func TestMoments(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	cl := m.Client()
	inprocess.Put(t, cl, "k", "before all backups")
	code := m.RecoveryCode()
	place := filepath.Join(t.TempDir(), "backups")
	inprocess.Call(t, m, api.SetSchedule, backuptypes.ScheduleRequest{To: place, Every: 86400, Log: 1, Keep: 86400})
	awaitBackup(m, time.Time{})
	inprocess.Put(t, cl, "k", "first")
	inprocess.Put(t, cl, "k", "second")
	awaitBackup(m, time.Now())
	moment := time.Now()
	_, victim := m.IssueTLS(certs.Request{Profile: certs.ClientProfile, CommonName: "app"})
	inprocess.Call(t, m, api.Revoke.At("client"), admintypes.RevokeBody{Serial: victim.Serial})
	inprocess.Put(t, cl, "k", "third")
	last := time.Now()
	awaitBackup(m, last)
	laterState(m, place)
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
			x := inprocess.NewServer(t, "x")
			want.o.From, want.o.Keys.Code = place, code
			r := x.Restore(want.o)
			if carried(r, "revocation") != want.revoked || r.BackedUpTo != place {
				t.Errorf("%d revocations of later, backed up to %q", carried(r, "revocation"), r.BackedUpTo)
			}
			x.Start()
			inprocess.WantKey(t, x.Client(), "k", want.value)
			testkit.Until(t, "the revocation list has the certificate", func() bool {
				list, _ := x.CRL("client")
				return len(list.RevokedCertificateEntries) == 1
			})

		})
	}
	x := inprocess.NewServer(t, "x")
	for name, o := range map[string]restore.Options{
		"before the first": {Time: time.Unix(1e9, 0)}, "after the last": {Time: last.Add(time.Hour)}, "a later revision": {Revision: 99},
		"a revision before the first state": {Revision: 1}, "too old": {MinRevision: 99}, "another cluster": {Cluster: 5},
	} {
		o.From, o.Keys.Code = place, code
		if _, err := x.TryRestore(o); err == nil || !strings.Contains(err.Error(), "no matching backup") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestRestoreWithUnreadableLaterFiles(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	code := m.RecoveryCode()
	original := filepath.Join(t.TempDir(), "backups")
	inprocess.Call(t, m, api.SetSchedule, backuptypes.ScheduleRequest{To: original, Every: 86400, Log: 1, Keep: 86400})
	for _, value := range []string{"first", "second", "third"} { // revisions 2 to 4
		inprocess.Put(t, m.Client(), "k", value)
		awaitBackup(m, time.Now())
	}
	m.Stop()

	corrupt := func(name string) error { return os.WriteFile(name, []byte("garbage"), 0o600) }
	// Even root cannot read a directory as a file.
	withhold := func(name string) error { return errors.Join(os.Remove(name), os.Mkdir(name, 0o700)) }
	for name, c := range map[string]struct {
		fault   func(name string) error
		o       rebuild.RestoreOptions
		refused bool
	}{
		"withheld":                      {fault: withhold, refused: true},
		"withheld, revocations skipped": {fault: withhold, o: rebuild.RestoreOptions{SkipLaterRevocations: true}, refused: true},
		"withheld, lost code accepted":  {fault: withhold, o: rebuild.RestoreOptions{WithoutLaterCodes: true}, refused: true},
		"withheld, drill":               {fault: withhold, o: rebuild.RestoreOptions{Drill: true}},
		"corrupt":                       {fault: corrupt},
		"missing":                       {fault: os.Remove},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, next := t.TempDir(), inprocess.NewServer(t, "two")
			testkit.Check(t, os.CopyFS(dir, os.DirFS(original)))
			from, err := restore.Find(t.Context(), restore.Options{From: dir, Revision: 2, Keys: backupfile.Keys{Code: code}, Getenv: os.Getenv})
			testkit.Check(t, err)
			files, err := filepath.Glob(filepath.Join(dir, "*.log.age"))
			testkit.Check(t, err)
			testkit.Check(t, c.fault(files[len(files)-1]))
			if _, _, err := rebuild.Verify(t.Context(), from, c.o, time.Now()); (err != nil) != (c.refused || c.o.Drill) {
				t.Errorf("the verification returned %v, want an error only if a real restore fails", err)
			}
			r, err := rebuild.Restore(t.Context(), next.Config, next.Env, from, &c.o)
			if !c.refused {
				testkit.Check(t, err)
				if len(r.Unreadable) != 1 || r.Unreadable[0].Covered {
					t.Errorf("got the unreadable intervals %+v, want one that is not covered", r.Unreadable)
				}
				if (r.Refusal != nil) != c.o.Drill {
					t.Errorf("got the refusal %v, want one only in the drill", r.Refusal)
				}
			} else if err == nil || !strings.Contains(err.Error(), "would undo their revocations") || strings.Contains(fault.From(err).Hint, "--stop-at-gap") {
				t.Errorf("got %v, want a refusal that does not suggest a gap", err)
			}
		})
	}
}

func TestSecondRestoreReusesNoRevision(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	code := m.RecoveryCode()
	file := m.Backup()
	seen := int64(1)
	for _, name := range []string{"first", "second"} {
		m.Stop()
		m = inprocess.NewServer(t, name)
		m.Restore(restore.Options{From: file, Keys: backupfile.Keys{Code: code}})
		m.Start()
		cl := m.Client()
		put, err := cl.Put(inprocess.Context(t), "k", name)
		testkit.Check(t, err)
		if put.Header.Revision <= seen {
			t.Fatalf("the %s restore wrote revision %d, but a client has seen %d", name, put.Header.Revision, seen)
		}
		if event := <-cl.Watch(inprocess.Context(t), "k", clientv3.WithRev(seen+1)); event.CompactRevision == 0 {
			t.Errorf("a watch resumed after the %s restore with %+v, want a compaction error", name, event)
		}
		seen = put.Header.Revision
	}
}

func TestRestoreReusesNoAuthRevision(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	code, cl := m.RecoveryCode(), m.Client()
	_, err := cl.UserAdd(inprocess.Context(t), "ann", "first")
	testkit.Check(t, err)
	file := m.Backup()
	_, err = cl.RoleAdd(inprocess.Context(t), "later")
	testkit.Check(t, err)
	lost, err := cl.AuthStatus(inprocess.Context(t))
	testkit.Check(t, err)
	m.Stop()

	next := inprocess.NewServer(t, "two")
	next.Restore(restore.Options{From: file, Keys: backupfile.Keys{Code: code}})
	next.Start()
	status, err := next.Client().AuthStatus(inprocess.Context(t))
	if err != nil || status.AuthRevision <= lost.AuthRevision {
		t.Errorf("got %+v, %v; want an auth revision above %d", status, err, lost.AuthRevision)
	}
}

// TestRestoreEtcd restores a cluster of `holdfast etcd`, which stores no secrets.
func TestRestoreEtcd(t *testing.T) {
	t.Parallel()
	m := inprocess.NewEtcd(t, 1)[0]
	m.Start()
	cl := inprocess.Dial(t, m)
	inprocess.Put(t, cl, "k", "v")
	_, err := cl.RoleAdd(inprocess.Context(t), "reader")
	testkit.Check(t, err)
	resp, err := http.Post(m.Config.Listen.Client[0].String()+"/holdfast/v1/backup/recovery", "application/json", strings.NewReader("{}"))
	testkit.Check(t, err)
	defer resp.Body.Close()
	var answer struct{ Code string }
	testkit.Check(t, json.NewDecoder(resp.Body).Decode(&answer))
	code := seal.NewSecret([]byte(answer.Code))
	scheduled, err := http.Post(m.Config.Listen.Client[0].String()+"/holdfast/v1/backup/schedule", "application/json",
		strings.NewReader(fmt.Sprintf(`{"to":%q,"every":86400,"log":5,"keep":86400}`, t.TempDir())))
	testkit.Check(t, err)
	scheduled.Body.Close()
	if scheduled.StatusCode != http.StatusForbidden {
		t.Errorf("somebody whom nothing identifies sets a schedule: %s", scheduled.Status)
	}
	file := m.Backup()
	m.Stop()

	next := inprocess.NewEtcd(t, 1)[0]
	next.Restore(restore.Options{From: file, Keys: backupfile.Keys{Code: &code}})
	next.Start()
	again := inprocess.Dial(t, next)
	inprocess.WantKey(t, again, "k", "v")
	if _, err := again.RoleGet(inprocess.Context(t), "reader"); err != nil {
		t.Errorf("the role is gone: %v", err)
	}
	if _, err := again.RoleAdd(inprocess.Context(t), "reader"); err == nil || err.Error() != rpctypes.ErrRoleAlreadyExist.Error() {
		t.Errorf("the role again: %v", err)
	}
}

// TestRestoreReadsEncryptedValues: values under an encryption configuration need no file afterwards.
func TestRestoreReadsEncryptedValues(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.EncryptWith("a")
	m.Start()
	inprocess.Put(t, m.Client(), "/registry/secrets/x", "secret")
	code := m.RecoveryCode()
	file := m.Backup()
	if data, err := os.ReadFile(file); err != nil || bytes.Contains(data, []byte("secret/encryption")) {
		t.Errorf("the backup is readable: %v", err)
	}
	m.Stop()
	next := inprocess.NewServer(t, "two")
	next.Restore(restore.Options{From: file, Keys: backupfile.Keys{Code: code}})
	for range 2 { // and after a restart
		next.Start()
		inprocess.WantKey(t, next.Client(), "/registry/secrets/x", "secret")
		inprocess.Put(t, next.Client(), "/registry/secrets/y", "new")
		if stored := next.StoredAs("/registry/secrets/y"); !strings.HasPrefix(stored, "k8s:enc:") {
			t.Errorf("a new value is stored as %q", stored)
		}
		next.Stop()
	}
}

// TestRestoreInterrupted: an interrupted restore leaves no member behind, and the next attempt starts from the beginning.
func TestRestoreInterrupted(t *testing.T) {
	t.Parallel()
	m := inprocess.NewServer(t, "one")
	m.Start()
	inprocess.Put(t, m.Client(), "k", "v")
	code := m.RecoveryCode()
	file := m.Backup()
	m.Stop()
	next := inprocess.NewServer(t, "two")
	ctx, cancel := context.WithCancel(t.Context())
	o := restore.Options{From: file, Keys: backupfile.Keys{Code: code}, Progress: func(int64) { cancel() }, Getenv: os.Getenv}
	from, err := restore.Find(ctx, o)
	testkit.Check(t, err)
	if _, err := rebuild.Restore(ctx, next.Config, next.Env, from, nil); err == nil {
		t.Fatal("an interrupted restore succeeded")
	}
	next.Restore(restore.Options{From: file, Keys: backupfile.Keys{Code: code}})
	next.Start()
	inprocess.WantKey(t, next.Client(), "k", "v")
}

// TestLeftoverMember: a member of the former cluster does not go on beside the restored one when it is given a token, whether a new one or that
// with which it had joined.
func TestLeftoverMember(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	one, two := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	one.Start()
	code := one.RecoveryCode()
	two.Config.Join = one.JoinToken()
	two.Start()
	file := one.Backup()
	two.Stop()
	two.Start() // with the token that it has used
	two.Stop()
	one.Stop()
	testkit.Check(t, os.RemoveAll(one.Config.DataDir))
	one.Restore(restore.Options{From: file, Keys: backupfile.Keys{Code: code}})
	one.Start()
	two.StartFails("the join token and the data directory belong to different clusters")
	two.Config.Join = one.JoinToken()
	two.StartFails("the join token and the data directory belong to different clusters")
	testkit.Check(t, os.RemoveAll(two.Config.DataDir))
	two.Start()
}

// TestListNumbersAfterRestore: a list of the restored cluster is newer, by its number, than all of the former one.
func TestListNumbersAfterRestore(t *testing.T) {
	t.Parallel()
	revoke := func(m *inprocess.Member) int64 {
		c := m.CAs()
		_, cert := c.Certified("client", "", "leaver")
		inprocess.Call(t, c, api.Revoke.At("client"), admintypes.RevokeBody{Serial: cert.SerialNumber.Text(16)})
		list, _ := m.CRL("client")
		return list.Number.Int64()
	}
	m, next := inprocess.NewServer(t, "one"), inprocess.NewServer(t, "two")
	m.Start()
	revoke(m)
	code := m.RecoveryCode()
	file := m.Backup()
	former := max(revoke(m), revoke(m), revoke(m))
	m.Stop()
	next.Restore(restore.Options{From: file, Keys: backupfile.Keys{Code: code}})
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
