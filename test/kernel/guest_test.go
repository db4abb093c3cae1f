package kernel

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"holdfast.dev/holdfast/internal/testutil/testca"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/lab/powerfs"
)

// patience replaces testkit.Patience, because emulation is slow.
const patience = 10 * time.Minute

// guest is an emulated machine with one member. Its only disk is a file on powerfs, and the emulator
// syncs that file only when the guest's kernel flushes the disk's cache.
type guest struct {
	t                     *testing.T
	images                string // from imageDir
	disk                  *powerfs.Disk
	diskFile              string
	shellPort, clientPort int
	emulator              *testkit.Process
	tls                   *tls.Config
	client                *clientv3.Client
	ledger                testkit.Ledger
}

// install boots a guest whose root file system has the type fs, and installs the package.
func install(t *testing.T, images, fs string) *guest {
	dir := testkit.TempDir(t)
	disk, err := powerfs.New(dir, 4<<30)
	testkit.Check(t, err)
	t.Cleanup(func() { testkit.Check(t, disk.Close()) })
	g := &guest{t: t, images: images, disk: disk, diskFile: filepath.Join(dir, "disk"), shellPort: testkit.FreePort(t), clientPort: testkit.FreePort(t)}
	// The process that serves powerfs must not open its files.
	_, err = testkit.Output(exec.Command("sh", "-ec", `truncate -s 4G "$0"; sync "$0" "$1"`, g.diskFile, dir))
	testkit.Check(t, err)

	// The guest formats its own disk, so the host's kernel does not need to know the file system.
	g.boot("snapshot=on,file="+filepath.Join(images, "root.img"), "file="+g.diskFile)
	g.must("mkfs." + fs + " -q /dev/vdb; mount /dev/vdb /mnt; cp -ax /. /mnt; umount /mnt")
	g.cutPower(powerfs.Drop)

	g.boot("file=" + g.diskFile)
	t.Log(g.must("uname -sr; findmnt -n /; dpkg -i /holdfast.deb && systemctl enable --now holdfast"))
	// The certificate is still valid when the guest's clock is a year ahead.
	g.must("holdfast cert issue admin --name test --ttl 397d --out /run/test")
	identity := testkit.TempDir(t)
	var files []string
	for _, name := range []string{"ca.pem", "cert.pem", "key.pem"} {
		files = append(files, filepath.Join(identity, name))
		testkit.Check(t, os.WriteFile(files[len(files)-1], []byte(g.must("cat /run/test/"+name)), 0o600))
	}
	g.tls, err = testca.LoadTLS(files[0], files[1], files[2])
	testkit.Check(t, err)
	g.client = g.connect()
	return g
}

// boot starts the emulator with the first drive as its root, and waits for the guest's network. The
// guest cannot open a connection, and only the host's loopback interface reaches the guest.
func (g *guest) boot(drives ...string) {
	g.t.Helper()
	args := []string{
		// The default machine routes interrupts in an ACPI loop. On a busy host, that loop can time
		// out, which leaves the network card without an interrupt.
		"-machine", "q35", "-accel", "tcg", "-cpu", "max", "-m", "1G",
		"-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio", "-device", "virtio-rng",
		"-kernel", filepath.Join(g.images, "kernel.img"), "-initrd", filepath.Join(g.images, "initrd.img"),
		// On a busy host, the kernel's test of the timer interrupt can fail. Periodic writeback is off,
		// because it would hide a missing sync in a guest that is this slow.
		"-append", "root=/dev/vda rw console=ttyS0 quiet panic=-1 no_timer_check mitigations=off sysctl.vm.dirty_writeback_centisecs=0",
		"-nic", fmt.Sprintf("user,model=virtio,restrict=on,ipv6=off,hostfwd=tcp:127.0.0.1:%d-:23,hostfwd=tcp:127.0.0.1:%d-:2379", g.shellPort, g.clientPort),
	}
	for _, d := range drives {
		args = append(args, "-drive", "if=virtio,format=raw,"+d)
	}
	g.emulator = testkit.Spawn(g.t, exec.Command("qemu-system-x86_64", args...))
	g.await("the guest has booted", func() error {
		if !g.emulator.Log.Contains("the guest is reachable") {
			return errors.New("its network is down")
		}
		return nil
	})
}

// cutPower kills the emulator, and reports whether the disk had writes that were not flushed.
func (g *guest) cutPower(mode powerfs.Mode) (unflushed bool) {
	g.t.Helper()
	g.emulator.Kill()
	loss, err := g.disk.Cut(mode, rand.New(rand.NewPCG(rand.Uint64(), 0)))
	testkit.Check(g.t, err)
	return loss.Files > 0
}

// stallFlush returns when the guest waits for a flush, which is when its disk has the most to lose.
func (g *guest) stallFlush() {
	g.t.Helper()
	g.disk.Slow(5 * time.Second) // until the power is cut
	before, _, _ := g.disk.Counts()
	g.await("the guest flushes its disk", func() error {
		if syncs, _, _ := g.disk.Counts(); syncs == before {
			return errors.New("no flush has begun")
		}
		return nil
	})
}

// await waits until probe returns nil.
func (g *guest) await(what string, probe func() error) {
	g.t.Helper()
	err := testkit.PollSlowly(g.t.Context(), patience, func() error {
		if !g.emulator.Running() {
			return testkit.Permanent(errors.New("the emulator has exited"))
		}
		return probe()
	})
	if err != nil {
		g.fatalf("waiting until %s: %v", what, err)
	}
}

// fatalf fails the test, and shows the end of the member's log.
func (g *guest) fatalf(format string, args ...any) {
	g.t.Helper()
	journal, _ := g.run("journalctl -u holdfast -b -n 40 -o cat") // the guest may be down
	g.t.Fatalf("%s\nThe member's log ends with:\n%s", fmt.Sprintf(format, args...), journal)
}

// run runs a shell script as root in the guest, and returns its combined output.
func (g *guest) run(script string) (string, error) {
	conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", g.shellPort))
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(patience)); err != nil {
		return "", err
	}
	if _, err := fmt.Fprintf(conn, "(set -e; %s) </dev/null 2>&1; echo \"[exit $?]\"; exit\n", script); err != nil {
		return "", err
	}
	answer, err := io.ReadAll(conn)
	out, ok := strings.CutSuffix(string(answer), "[exit 0]\n")
	if !ok {
		return out, errors.Join(fmt.Errorf("%s:\n%s", script, out), err)
	}
	return out, nil
}

func (g *guest) must(script string) string {
	g.t.Helper()
	out, err := g.run(script)
	if err != nil {
		g.fatalf("%v", err)
	}
	return out
}

// connect returns a client that has completed a TLS handshake and a read with the host's clock.
func (g *guest) connect() *clientv3.Client {
	g.t.Helper()
	soon := grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: 200 * time.Millisecond, Multiplier: 1, MaxDelay: time.Second}, MinConnectTimeout: time.Minute}
	c, err := clientv3.New(clientv3.Config{
		Endpoints: []string{fmt.Sprint("https://127.0.0.1:", g.clientPort)}, TLS: g.tls.Clone(), Logger: zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithConnectParams(soon)},
	})
	testkit.Check(g.t, err)
	g.t.Cleanup(func() { c.Close() })
	g.await("the member serves a new connection", func() error {
		ctx, cancel := context.WithTimeout(g.t.Context(), 10*time.Second)
		defer cancel()
		_, err := c.Get(ctx, "ready")
		return err
	})
	return c
}

// write starts clients that put and delete keys, and records their writes in the ledger.
func (g *guest) write(clients int) (stop func()) {
	ctx, cancel := context.WithCancel(g.t.Context())
	var wg sync.WaitGroup
	for client := range clients {
		wg.Go(func() {
			for ctx.Err() == nil {
				key := fmt.Sprintf("ledger/%d/%d", client, rand.IntN(100))
				if rand.IntN(10) == 0 {
					_, err := g.client.Delete(ctx, key)
					_ = g.ledger.Deleted(key, err) // the ledger allows for a write without an answer
					continue
				}
				value := strings.Repeat(fmt.Sprintf("%016x", rand.Uint64()), 1<<rand.IntN(10))
				_, err := g.client.Put(ctx, key, value)
				_ = g.ledger.Wrote(key, value, err)
			}
		})
	}
	stop = func() { cancel(); wg.Wait() }
	g.t.Cleanup(stop)
	return stop
}

// awaitWrites waits until n more writes have been acknowledged.
func (g *guest) awaitWrites(n int64) {
	g.t.Helper()
	want := g.ledger.Acknowledged() + n
	g.await("the member acknowledges writes", func() error {
		if missing := want - g.ledger.Acknowledged(); missing > 0 {
			return fmt.Errorf("%d of %d are missing", missing, n)
		}
		return nil
	})
}

// stored returns the ledger's keys as the member has them.
func (g *guest) stored() map[string]string {
	g.t.Helper()
	ctx, cancel := context.WithTimeout(g.t.Context(), patience)
	defer cancel()
	resp, err := g.client.Get(ctx, "ledger/", clientv3.WithPrefix())
	if err != nil {
		g.fatalf("reading the keys: %v", err)
	}
	have := map[string]string{}
	for _, kv := range resp.Kvs {
		have[string(kv.Key)] = string(kv.Value)
	}
	return have
}
