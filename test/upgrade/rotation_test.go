package upgrade

import (
	"encoding/binary"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// TestGoldenRotation rotates the data keys and the KEK of each golden data directory, on a running
// member and with --data-dir. The member then has to give the recorded answers. Except at the full
// size, the formats take turns at the combinations of a mode and a method.
func TestGoldenRotation(t *testing.T) {
	t.Parallel()
	ways, methods := Ways(), []string{"running", "stopped"}
	for turn, format := range formats(t, "server") {
		for i, w := range ways {
			for j, how := range methods {
				name := filepath.Base(format) + "/" + w.Name + "/" + how
				if testing.Short() && name != "format-1/server/running" {
					continue
				}
				if !sample.Full() && (i != turn%len(ways) || j != turn%len(methods)) {
					continue
				}
				// Format 4 differs from format 3 only in its blob files, which are the same in all modes.
				if sample.Full() && filepath.Base(format) == "format-4" && w.Name != "etcd" {
					continue
				}
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					s, r := open(t, format, w.Name, time.Minute)
					s.socket = true
					(&rotated{t: t, Server: s, way: w, record: &r, stopped: how == "stopped"}).golden()
				})
			}
		}
	}
}

// rotated is a member whose keys a test rotates.
type rotated struct {
	*Server
	t       *testing.T
	way     Way
	record  *Record
	stopped bool // commands use --data-dir
}

// onKeyring adds the flags that select the member's keyring to a command line.
func (m *rotated) onKeyring(args ...string) []string {
	return m.Server.onKeyring(m.way, m.stopped, args...)
}

func (m *rotated) keys() (s admintypes.SealState) {
	m.t.Helper()
	check(m.t, runJSON(m.Host, &s, m.onKeyring("seal", "status")...))
	return s
}

func (m *rotated) refused(want string, args ...string) {
	m.t.Helper()
	if _, err := m.Run(m.onKeyring(args...)...); err == nil || !strings.Contains(err.Error(), want) {
		m.t.Fatalf("%s: want an error with %q, got %v", args, want, err)
	}
}

// oldest returns the oldest generation of data keys that a file header names.
func (m *rotated) oldest() uint32 {
	m.t.Helper()
	var all []uint32
	check(m.t, filepath.WalkDir(m.DataDir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		// A running member may have deleted the file.
		if data, _ := os.ReadFile(path); len(data) >= 16 && string(data[:4]) == "\x89HFS" {
			all = append(all, binary.BigEndian.Uint32(data[12:]))
		}
		return nil
	}))
	return slices.Min(all)
}

// rotateData rotates the data keys, and checks in the files that the previous keys are unused.
func (m *rotated) rotateData() {
	m.t.Helper()
	before := m.keys().Generation
	m.Must(m.onKeyring("rotate", "data-keys")...)
	if after := m.keys(); len(after.Generations) != 1 || m.oldest() <= before {
		m.t.Fatalf("generation %d remains after the rotation: %+v", m.oldest(), after)
	}
}

// rotateKEK replaces the KEK, and checks that the previous KEK is refused and that the recovery code
// in codeFile, if there is one, still works. The member is stopped afterwards.
func (m *rotated) rotateKEK(codeFile string, flags ...string) {
	t := m.t
	t.Helper()
	before := m.keys()
	key, err := os.ReadFile(strings.TrimPrefix(before.Key, "file:"))
	check(t, err)
	check(t, os.WriteFile(m.Path("previous-key"), key, 0o400))
	m.Must(m.onKeyring(append([]string{"rotate", "kek"}, flags...)...)...)
	if m.stopped { // Only a running member drops the previous slot.
		m.stopped = false
		check(t, m.Open(m.way, m.record))
	}
	check(t, testkit.PollSlowly(t.Context(), testkit.Patience, func() error {
		if s := m.keys(); s.Generation <= before.Generation || len(s.Generations) != 1 || s.Pending != nil {
			return fmt.Errorf("the previous keys are not destroyed: %+v", s)
		}
		return nil
	}))
	m.Must(m.onKeyring("seal", "verify")...)
	check(t, m.shutDown())
	if oldest := m.oldest(); oldest <= before.Generation {
		t.Errorf("a file still has generation %d", oldest)
	}
	scrub := func(kek string) error {
		return m.cli("debug", "scrub", "--data-dir", m.DataDir, "--seal-kek", kek)()
	}
	if err := scrub("file:" + m.Path("previous-key")); err == nil || !strings.Contains(err.Error(), "no given key opens the keyring") {
		t.Errorf("the previous KEK: want a refusal, got %v", err)
	}
	if codeFile != "" {
		check(t, scrub("recovery-file:"+codeFile))
	}
}

// removeLearners removes the member that has never started, because it prevents the upgrade.
func (m *rotated) removeLearners() {
	var list struct {
		Members []struct {
			ID        string
			IsLearner bool
		}
	}
	check(m.t, m.Call(clustertest.Client, "POST /v3/cluster/member/list", struct{}{}, &list))
	for _, member := range list.Members {
		if member.IsLearner {
			check(m.t, m.Call(clustertest.Client, "POST /v3/cluster/member/remove", map[string]string{"ID": member.ID}, nil))
		}
	}
}

func (m *rotated) golden() {
	t, r := m.t, m.record
	check(t, m.Open(m.way, r))
	check(t, m.clearAlarm(m.way))
	if m.way.Name == "etcd" {
		m.removeLearners()
	}
	finishUpgrade(t, m.Server, m.way, r)
	if m.stopped {
		check(t, m.shutDown())
	}
	m.rotateData()
	code := m.Path(sealCodeFile)
	if _, err := os.Stat(code); err != nil {
		// The earlier formats have a slot for a recovery code, but the code was not kept.
		code = ""
		for _, slot := range m.keys().Slots {
			if slot.Recovery {
				m.refused("--recovery-file", "rotate", "kek")
				m.Must(m.onKeyring("seal", "slots", "remove", fmt.Sprint(slot.ID))...)
			}
		}
	}
	m.rotateKEK(code)
	audit, err := m.audit(r.Audit.Events)
	check(t, err)
	if audit != r.Audit {
		t.Errorf("the audit log begins with %+v, want %+v", audit, r.Audit)
	}
	check(t, m.Open(m.way, r))
	r.Questions = slices.DeleteFunc(r.Questions, func(q Question) bool {
		// The test has changed the keys, the alarms and the members.
		return slices.Contains([]string{"/holdfast/v1/status", "/v3/maintenance/alarm", "/v3/cluster/member/list"}, q.Path)
	})
	for _, q := range r.Questions {
		if m.way.discovery {
			correct(q.Answer)
		}
	}
	compare(t, m.Server, r)
}

// rotationNeedsUpgrade checks that keys are not rotated while a downgrade is possible, and that
// the release still opens the directory after the attempts. The release's recovery code then has to
// survive a change of the KEK.
func rotationNeedsUpgrade(t *testing.T, release release) {
	former, today := clustertest.Release(t, release.commit), clustertest.Binary(t)
	m := &rotated{t: t, Server: newServer(t, serverWay(), former), way: serverWay(), record: new(Record)}
	check(t, m.prepare())
	restart := func(binary string) {
		t.Helper()
		check(t, m.shutDown())
		m.Binary, m.stopped = binary, false
		check(t, m.Open(m.way, m.record))
	}
	restart(former)
	check(t, (&golden{Server: m.Server}).put("load/key", "value", 0))
	hasKey := func(when string) {
		t.Helper()
		if got := m.cluster.Get("load/key"); got != "value" {
			t.Errorf("%s, the key has the value %q, want %q", when, got, "value")
		}
	}
	code, err := m.Run("seal", "recovery", "create")
	check(t, err)
	check(t, os.WriteFile(m.Path(sealCodeFile), []byte(code), 0o400))

	restart(today)
	check(t, m.cli("seal", "recovery", "create")()) // its slot must not prevent a downgrade
	withCode := []string{"--recovery-file", m.Path(sealCodeFile)}
	for _, m.stopped = range []bool{false, true} {
		if m.stopped {
			check(t, m.shutDown())
		}
		m.refused("finish the upgrade", "rotate", "data-keys")
		m.refused("finish the upgrade", append([]string{"rotate", "kek"}, withCode...)...)
	}
	restart(former)
	hasKey("after a downgrade")

	restart(today)
	m.Retry("upgrade", "finish")
	m.rotateData()
	m.refused("--recovery-file", "rotate", "kek")
	m.rotateKEK(m.Path(sealCodeFile), withCode...)
	restart(today)
	hasKey("after the rotations")
}
