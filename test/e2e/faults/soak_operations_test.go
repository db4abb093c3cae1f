package faults

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// scheduleBackups uses a short retention period, so that files are also deleted during the run.
func (s *soak) scheduleBackups() {
	s.code = "code"
	testkit.Check(s.T, os.WriteFile(s.Path(s.code), []byte(s.Must("backup", "recovery", "create")), 0o600))
	s.Must("backup", "schedule", s.Path("backups"), "--every", "5m", "--keep", "20m")
}

// rotations returns each kind of rotation. The commands are repeated until they succeed, because a
// member may still be recovering from the previous fault.
func (s *soak) rotations() []func() {
	command := func(args ...string) func() { return func() { s.Admin.Retry(args...) } }
	return []func(){
		command("rotate", "data-keys", "--all-members"),
		s.rotateIssuers,
		command("rotate", "kek", "--all-members"),
		s.rotateBackupKeys,
		command("rotate", "secret"),
		command("rotate", "kms"),
	}
}

func (s *soak) rotateNext() {
	all := s.rotations()
	all[s.rotated%len(all)]()
	s.rotated++
}

func (s *soak) rotateIssuers() {
	s.Admin.Retry("rotate", "ca", "--issuers")
	testkit.Until(s.T, "the new issuers sign", func() bool { return strings.Contains(s.Admin.Retry("rotate", "status", "-o", "json"), `"applied"`) })
	renewed, _ := s.Issue("admin", "soak")
	s.identity.Store(&renewed.Certificates[0])
	s.Admin.Retry("rotate", "ca", "--finish")
}

func (s *soak) rotateBackupKeys() {
	s.code = fmt.Sprint("code-", s.rotated)
	s.Admin.Retry("rotate", "backup", "--yes", "--code-out", s.code)
}

// checkRestore restores the scheduled backups on another host, and compares the keys of both
// clusters. It returns the number of keys.
func (s *soak) checkRestore() int {
	ctx, cancel := context.WithTimeout(s.T.Context(), soakPatience)
	defer cancel()
	want, err := s.etcd[survivor].Get(ctx, "", clientv3.WithPrefix())
	testkit.Check(s.T, err)
	revision := fmt.Sprint(want.Header.Revision)
	s.Admin.Retry("backup", "verify", s.Path("backups"), "--code-file", s.code, "--min-revision", revision)
	for _, m := range s.Members {
		m.Kill()
	}
	h := s.NewHost("restored")
	h.Binary = s.Admin.Binary
	h.Must("restore", s.Path("backups"), "--code-file", s.code, "--data-dir", h.DataDir, "--name", h.Name, "--advertise-host", h.IP)
	h.Start()
	var got struct{ Kvs []*mvccpb.KeyValue }
	testkit.Check(s.T, json.Unmarshal([]byte(h.Retry("ctl", "get", "", "--prefix", "-w", "json")), &got))
	leased := func(kv *mvccpb.KeyValue) bool { return kv.Lease != 0 } // these may have expired since
	got.Kvs, want.Kvs = slices.DeleteFunc(got.Kvs, leased), slices.DeleteFunc(want.Kvs, leased)
	if !slices.EqualFunc(got.Kvs, want.Kvs, func(a, b *mvccpb.KeyValue) bool { return proto.Equal(a, b) }) {
		s.T.Errorf("the %d restored keys differ from the %d keys at revision %s", len(got.Kvs), len(want.Kvs), revision)
	}
	return len(got.Kvs)
}
