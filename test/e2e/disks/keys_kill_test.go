package disks

import (
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/providertest"
	"holdfast.dev/holdfast/internal/testutil/sample"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// keyChange is one way to rotate the keys of a member.
type keyChange struct {
	name   string
	kek    bool // it replaces the KEK
	secret bool // the KEK is in a Kubernetes Secret, which the operator has to update
	move   bool // the new KEK is in a provider
}

// TestKilledRotationFinishes kills a member under load before the file operations of a rotation. The other
// members are then killed too, and all start together. The rotation has to finish by itself, unless
// its command has failed.
func TestKilledRotationFinishes(t *testing.T) {
	t.Parallel()
	for _, change := range []keyChange{
		{name: "data"}, {name: "kek", kek: true}, {name: "secret", kek: true, secret: true}, {name: "provider", kek: true, move: true},
	} {
		t.Run(change.name, func(t *testing.T) {
			t.Parallel()
			killInLanes(t, sample.Pick(59, 1), func(t *testing.T) func(int) string {
				// Every restart adds files, and so steps. Each step therefore gets a new cluster.
				return func(n int) (before string) {
					t.Run(fmt.Sprint("step", n), func(t *testing.T) { before = newRotating(t, change).killAt(n) })
					return before
				}
			})
		})
	}
}

// rotating is a cluster whose first member is killed during a rotation. That member also holds the
// root CA's key.
type rotating struct {
	*fixture.LoadedCluster
	keyChange
	kill     killer
	provider string
	files    int
}

func newRotating(t *testing.T, change keyChange) *rotating {
	r := &rotating{keyChange: change, kill: newKiller(t)}
	if change.move {
		r.provider = providertest.StartKMS(t).Location()
	}
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 3, func(h *clustertest.Host) {
		if change.secret {
			key := make([]byte, 32)
			rand.Read(key)
			h.Flags = []string{"--seal-kek", "file:" + mountSecret(t, h.Path("secret"), hex.AppendEncode(nil, key))}
		}
	}))
	testkit.Check(t, s.Members[0].Stop())
	r.kill.launch(t, s.Members[0]).AwaitLog(clustertest.ReadyLine)
	s.Settle()
	r.LoadedCluster = fixture.NewLoadedCluster(s)
	for i := range 100 { // so that tables and blob files have several chunks
		repeats := 40
		if i%10 == 9 {
			repeats = 120
		}
		testkit.Check(t, r.Post(0, "/v3/kv/put", map[string][]byte{"key": fmt.Append(nil, "bulk/", i), "value": []byte(strings.Repeat(rand.Text(), repeats))}, new(any)))
	}
	return r
}

// mountSecret updates a directory as the kubelet updates the volume of a Secret, and returns the
// path of the key.
func mountSecret(t *testing.T, dir string, key []byte) string {
	t.Helper()
	version := ".." + rand.Text()
	fixture.ReplaceFile(t, filepath.Join(dir, version, "kek"), key)
	testkit.Check(t, os.Symlink(version, filepath.Join(dir, "..data_tmp")))
	testkit.Check(t, os.Rename(filepath.Join(dir, "..data_tmp"), filepath.Join(dir, "..data")))
	path := filepath.Join(dir, "kek")
	if _, err := os.Lstat(path); err != nil {
		testkit.Check(t, os.Symlink(filepath.Join("..data", "kek"), path))
	}
	return path
}

func (r *rotating) newKeyFile() string {
	r.files++
	return r.Path(fmt.Sprint("new-key", r.files))
}

// begin runs the command that starts the rotation of member i.
func (r *rotating) begin(i int, keyFile string) error {
	args := []string{"rotate", "data-keys"}
	switch {
	case r.secret:
		args = []string{"rotate", "kek", "--new-key", keyFile}
	case r.move:
		args = []string{"rotate", "kek", "--to", r.provider}
	case r.kek:
		args = []string{"rotate", "kek"}
	}
	_, err := r.Run(append(args, "--no-wait", r.At(i))...)
	return err
}

// store puts the new key into the Secret of member i, if it has one.
func (r *rotating) store(i int, keyFile string) {
	if r.secret {
		mountSecret(r.T, r.Members[i].Path("secret"), fixture.ReadFile(r.T, keyFile))
	}
}

// finish waits for the end of the rotation of member i, and checks its result.
func (r *rotating) finish(i int, stolen *fixture.StolenKeys) {
	r.T.Helper()
	if !r.AwaitRotation(i, stolen.Generation) {
		r.T.Fatalf("member %d has exited:\n%s", i, r.Members[i].Log.Tail())
	}
	stolen.OpensNoFile()
	if r.kek {
		stolen.OpensNoKeyring(r.KeyFile(i))
	}
	if slots := r.MustKeysOf(i).Slots; len(slots) != 1 || !slots[0].InUse || r.move != strings.HasPrefix(slots[0].Key, "kms:") {
		r.T.Fatalf("member %d has the slots %+v, want only the new slot, in use", i, slots)
	}
	r.NothingLost(i)
}

// killAt kills the first member before the nth step of a rotation. It returns that step, or "" if
// the rotation has fewer steps.
func (r *rotating) killAt(n int) (before string) {
	t := r.T
	leads := n%4 == 0
	if leads {
		r.Lead(0)
	} else {
		r.Lead(1)
	}
	victim, stolen, keyFile := r.Members[0].Process, r.Steal(0), r.newKeyFile()
	r.kill.atBusy(t, n)
	failure := r.begin(0, keyFile)
	if failure == nil {
		r.store(0, keyFile)
		if r.AwaitRotation(0, stolen.Generation) {
			victim.Kill()
		}
	}
	select {
	case <-victim.Done():
	case <-time.After(10 * time.Second):
		t.Fatalf("step %d: the member runs, but %v", n, failure)
	}
	_, before, _ = strings.Cut(victim.Log.String(), "laboratory: killed before ")
	before, _, _ = strings.Cut(strings.ReplaceAll(before, r.Dir, ""), "\n")
	if victim.Cmd.ProcessState.Exited() {
		t.Fatalf("step %d: the member has exited by itself:\n%s", n, victim.Log.Tail())
	}
	defer func() {
		if t.Failed() {
			t.Logf("the failure follows step %d, %q", n, before)
		}
	}()
	if !leads { // requests that were forwarded to a killed leader can time out
		r.AwaitWrites(1, 2)
	}
	testkit.Check(t, os.RemoveAll(string(r.kill)))
	r.RestartAll()
	if failure != nil {
		testkit.Check(t, r.begin(0, keyFile))
		r.store(0, keyFile)
	}
	r.finish(0, stolen)
	if before != "" {
		return before
	}
	for _, i := range []int{1, 2} {
		stolen, file := r.Steal(i), r.newKeyFile()
		testkit.Check(t, r.begin(i, file))
		r.store(i, file)
		r.finish(i, stolen)
	}
	return ""
}
