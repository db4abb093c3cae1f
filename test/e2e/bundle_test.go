package e2e

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

func TestBundleNamesNoKeyAndNeedsNoQuorum(t *testing.T) {
	for _, mode := range []clustertest.Mode{clustertest.Server, clustertest.Etcd, clustertest.Consul} {
		t.Run(string(mode), func(t *testing.T) {
			mark := "canary" + fixture.RandomText(7)
			c := clustertest.New(t, mode, 3, func(h *clustertest.Host) {
				switch mode {
				case clustertest.Etcd:
					h.Flags = append(h.Flags, "--initial-cluster-token", mark)
				case clustertest.Consul:
					h.Config["node_meta"] = map[string]string{"secret": mark}
				}
			})
			if mode == clustertest.Etcd {
				c.CA = nil // covers peers without TLS
			}
			c.Start()
			c.Put(mark+"/key", mark)
			first, port := c.Members[0], clustertest.Client
			if mode == clustertest.Consul {
				port = clustertest.ConsulHTTP
			}
			command := func(file, cpu string) []string {
				return []string{"debug", "bundle", "--endpoints", first.URL(port), "--out", c.Path(file), "--cpu-profile", cpu}
			}
			collect := func(file string, members int) (out string) {
				out = first.Must(command(file, "100ms")...)
				files, found := fixture.UnpackBundle(t, c.Path(file)), map[string]int{}
				for name, data := range files {
					found[path.Base(name)]++
					if bytes.Contains(data, []byte(mark)) {
						t.Errorf("%s contains the marker, want no key or secret", name)
					}
					if path.Base(name) == "metrics.txt" && !bytes.Contains(data, []byte("go_goroutines")) {
						t.Errorf("%s lacks go_goroutines, want the metrics of the process", name)
					}
				}
				for _, name := range []string{"status.json", "metrics.txt", "config.json", "goroutines.txt", "heap.pprof", "cpu.pprof"} {
					if found[name] != members {
						t.Errorf("got %d files %s, want %d; the index is %s", found[name], name, members, files["index.json"])
					}
				}
				if found["usage.json"] != 1 {
					t.Errorf("got no usage.json, want it; the index is %s", files["index.json"])
				}
				return out
			}
			collect("all", 3)
			if log := first.Must("audit", "show", "--endpoints", first.URL(port)); !strings.Contains(log, "debug bundle") {
				t.Errorf("the audit log is %q, want an event for the bundle", log)
			}
			first.Refused(command("all", "0"), "will not be overwritten")
			if info, err := os.Stat(c.Path("all")); err != nil || info.Mode().Perm() != 0o600 || info.Size() == 0 {
				t.Errorf("the bundle is %v (%v), want its content and mode 0600", info, err)
			}

			c.Members[1].Kill()
			c.Members[2].Kill()
			if out := collect("alone", 1); !strings.Contains(out, "1 of 3 members") || !strings.Contains(out, "Missing: "+c.Members[2].Name) {
				t.Errorf("got %q, want the names of the missing members", out)
			}

			interrupted := first.Spawn(command("interrupted", "1m")...)
			interrupted.AwaitLog("Profiling")
			interrupted.Signal(os.Interrupt)
			exit := interrupted.Wait()
			if _, err := os.Stat(c.Path("interrupted")); exit == nil || !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("after Ctrl-C, the command returned %v and the file has the error %v; want a failure and no file", exit, err)
			}
			testkit.Eventually(t, "the member accepts the next collection", func() error {
				_, err := first.Run(command("next", "0")...)
				return err
			})
		})
	}
}
