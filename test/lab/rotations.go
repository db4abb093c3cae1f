package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// admin runs a command on the survivor's host. It repeats the command until it succeeds, because a
// member may still be recovering from the previous fault.
func (s *soak) admin(ctx context.Context, args ...string) (out string, err error) {
	err = testkit.PollSlowly(ctx, testkit.Patience, func() (err error) {
		out, err = s.c.inSlot(survivor).Run(args...)
		return err
	})
	return out, err
}

// scheduleBackups uses a short retention period, so that files are also deleted during the run.
func (s *soak) scheduleBackups(ctx context.Context) error {
	code, err := s.admin(ctx, "backup", "recovery", "create")
	if err != nil {
		return err
	}
	s.code = s.c.hosts.Path("code")
	if err := os.WriteFile(s.code, []byte(code), 0o600); err != nil {
		return err
	}
	_, err = s.admin(ctx, "backup", "schedule", s.c.hosts.Path("backups"), "--every", "5m", "--keep", "20m")
	return err
}

// rotations returns each kind of rotation.
func (s *soak) rotations() []func(context.Context) error {
	rotate := func(args ...string) func(context.Context) error {
		return func(ctx context.Context) error {
			_, err := s.admin(ctx, append([]string{"rotate"}, args...)...)
			return err
		}
	}
	return []func(context.Context) error{
		rotate("data-keys", "--all-members"),
		s.rotateIssuers,
		rotate("kek", "--all-members"),
		s.rotateBackupKeys,
		rotate("secret"),
		rotate("kms"),
	}
}

func (i *incident) rotate(ctx context.Context) error {
	if i.lab.soak == nil {
		return errors.New("this fault needs -soak")
	}
	return i.lab.soak.rotateNext(ctx)
}

func (s *soak) rotateNext(ctx context.Context) error {
	all := s.rotations()
	err := all[s.rotated%len(all)](ctx)
	s.rotated++
	return err
}

func (s *soak) rotateIssuers(ctx context.Context) error {
	if _, err := s.admin(ctx, "rotate", "ca", "--issuers"); err != nil {
		return err
	}
	if err := testkit.PollSlowly(ctx, testkit.Patience, func() error {
		status, err := s.admin(ctx, "rotate", "status", "-o", "json")
		if err == nil && !strings.Contains(status, `"applied"`) {
			return fmt.Errorf("the new issuers do not sign: %s", status)
		}
		return err
	}); err != nil {
		return err
	}

	if err := s.c.kind.(native).renewAdmin(ctx, s.c, fmt.Sprint("laboratory-", s.rotated)); err != nil {
		return err
	}
	_, err := s.admin(ctx, "rotate", "ca", "--finish")
	return err
}

func (s *soak) rotateBackupKeys(ctx context.Context) error {
	s.code = s.c.hosts.Path(fmt.Sprint("code-", s.rotated))
	_, err := s.admin(ctx, "rotate", "backup", "--yes", "--code-out", s.code)
	return err
}

// checkRestore ends all members, restores their backups on another host, and compares the keys of both
// clusters. It returns the number of keys, and must run inside Scope.Try.
func (s *soak) checkRestore(ctx context.Context) int {
	t, first, backups := s.c.scope, s.c.inSlot(survivor), s.c.hosts.Path("backups")
	conn, err := s.c.client(first.slot)
	testkit.Check(t, err)
	call, done := context.WithTimeout(ctx, testkit.Patience)
	defer done()
	want, err := conn.Get(call, "", clientv3.WithPrefix())
	testkit.Check(t, err)
	revision := fmt.Sprint(want.Header.Revision)
	_, err = s.admin(ctx, "backup", "verify", backups, "--code-file", s.code, "--min-revision", revision)
	testkit.Check(t, err)
	for _, m := range s.c.all() {
		s.c.down(m)
	}

	h := s.c.hosts.NewHost("restored")
	h.Binary = first.Binary
	h.Must("restore", backups, "--code-file", s.code, "--data-dir", h.DataDir, "--name", h.Name, "--advertise-host", h.IP)
	h.Start()
	defer h.Kill() // its mounts would keep the members' disks in use
	var got struct{ Kvs []*mvccpb.KeyValue }
	testkit.Check(t, json.Unmarshal([]byte(h.Retry("ctl", "get", "", "--prefix", "-w", "json")), &got))

	leased := func(kv *mvccpb.KeyValue) bool { return kv.Lease != 0 } // these may have expired since
	got.Kvs, want.Kvs = slices.DeleteFunc(got.Kvs, leased), slices.DeleteFunc(want.Kvs, leased)
	if !slices.EqualFunc(got.Kvs, want.Kvs, func(a, b *mvccpb.KeyValue) bool { return proto.Equal(a, b) }) {
		s.wrong("restore", fmt.Sprintf("the %d restored keys differ from the %d keys at revision %s", len(got.Kvs), len(want.Kvs), revision))
	}
	return len(got.Kvs)
}
