package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// quota is the storage quota of every etcd and Holdfast member. No workload reaches it.
const quota = "17179869184"

// cluster is a running cluster of one kind of server.
type cluster struct {
	dir       string // contains the data and the logs of all members
	members   []*exec.Cmd
	endpoints []string
	dns       string // address of a Consul agent's DNS port
	secure    bool
	logs      []string
}

// start starts a new cluster and waits until all members are ready.
func (b *bench) start(ctx context.Context, server string, members int) (*cluster, error) {
	dir, err := os.MkdirTemp(b.work, server+"-")
	if err != nil {
		return nil, err
	}
	c := &cluster{dir: dir}
	if server == consul || server == holdfastAgent {
		err = b.startAgent(ctx, c, server)
	} else {
		err = b.startMembers(ctx, c, server, members)
	}
	if err != nil {
		err = errors.Join(err, c.tails())
		c.stop()
		return nil, err
	}
	return c, nil
}

// startMembers starts servers of the etcd API.
func (b *bench) startMembers(ctx context.Context, c *cluster, server string, members int) error {
	ports, err := freePorts(3 * members)
	if err != nil {
		return err
	}
	scheme := "http"
	if c.secure = server != etcdPlain && server != floorPlain; c.secure {
		scheme = "https"
	}
	url := func(port int) string { return fmt.Sprintf("%s://127.0.0.1:%d", scheme, ports[port]) }
	var initial, health []string
	for i := range members {
		initial = append(initial, fmt.Sprintf("m%d=%s", i, url(members+i)))
		c.endpoints, health = append(c.endpoints, url(i)), append(health, url(i))
	}
	cert, key, ca := b.file("server.pem"), b.file("server-key.pem"), b.file("ca.pem")
	for i := range members {
		name, peer := fmt.Sprintf("m%d", i), url(members+i)
		args := []string{"--name", name, "--data-dir", filepath.Join(c.dir, name), "--listen-client-urls", url(i), "--advertise-client-urls", url(i),
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", strings.Join(initial, ","), "--quota-backend-bytes", quota}
		if c.secure {
			args = append(args, "--cert-file", cert, "--key-file", key, "--client-cert-auth", "--trusted-ca-file", ca,
				"--peer-cert-file", cert, "--peer-key-file", key, "--peer-client-cert-auth", "--peer-trusted-ca-file", ca)
		}
		binary := b.etcd
		switch server {
		case holdfast:
			binary, args = b.binary, append([]string{"etcd"}, args...)
		case etcdSplit:
			health[i] = url(2*members + i)
			args = append(args, "--listen-client-http-urls", health[i])
		case floorPlain, floorMTLS:
			return b.startFloor(ctx, c, fmt.Sprintf("127.0.0.1:%d", ports[i]))
		}
		if err := c.spawn(binary, args); err != nil {
			return err
		}
	}
	for _, h := range health {
		if err := b.await(ctx, h+"/health", `"health":"true"`); err != nil {
			return err
		}
	}
	return nil
}

// startFloor starts the server with empty handlers, which is ready once it accepts connections.
func (b *bench) startFloor(ctx context.Context, c *cluster, address string) error {
	args := []string{"bench", "floor", "--listen", address}
	if c.secure {
		args = append(args, "--cert", b.file("server.pem"), "--key", b.file("server-key.pem"), "--client-ca", b.file("ca.pem"))
	}
	if err := c.spawn(b.binary, args); err != nil {
		return err
	}
	return poll(ctx, func() error {
		conn, err := net.DialTimeout("tcp", address, time.Second)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

func (c *cluster) spawn(binary string, args []string) error {
	log, err := os.CreateTemp(c.dir, "*.log")
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(binary, args...)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		return err
	}
	c.members, c.logs = append(c.members, cmd), append(c.logs, log.Name())
	return nil
}

// stop kills all members and removes their data.
func (c *cluster) stop() {
	for _, m := range c.members {
		m.Process.Kill()
		m.Wait()
	}
	os.RemoveAll(c.dir)
}

// tails returns the end of every member's log as an error.
func (c *cluster) tails() error {
	var out bytes.Buffer
	for _, name := range c.logs {
		data, _ := os.ReadFile(name)
		fmt.Fprintf(&out, "%s\n", data[max(0, len(data)-2000):])
	}
	return errors.New(out.String())
}

// await waits until the response from url contains want.
func (b *bench) await(ctx context.Context, url, want string) error {
	client, err := b.client()
	if err != nil {
		return err
	}
	return poll(ctx, func() error {
		text, err := httpCall(ctx, client, http.MethodGet, url, nil)
		if err == nil && !bytes.Contains(text, []byte(want)) {
			err = fmt.Errorf("the response from %s does not contain %s", url, want)
		}
		return err
	})
}

// poll calls ready until it succeeds, for at most 30 seconds.
func poll(ctx context.Context, ready func() error) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	for {
		err := ready()
		if err == nil {
			return nil
		}
		if !pause(ctx, 50*time.Millisecond) {
			return fmt.Errorf("the server did not become ready: %w", err)
		}
	}
}

// client returns an HTTP client with the client's certificate.
func (b *bench) client() (*http.Client, error) {
	pair, err := tls.LoadX509KeyPair(b.file("client.pem"), b.file("client-key.pem"))
	if err != nil {
		return nil, err
	}
	ca, err := os.ReadFile(b.file("ca.pem"))
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(ca)
	return &http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: pool}}}, nil
}

// memory returns the largest value of a field of /proc/PID/status among the members, in MiB.
func (c *cluster) memory(name string) (most float64, err error) {
	for _, m := range c.members {
		var kib float64
		if _, err := fmt.Sscanf(field(read(fmt.Sprintf("/proc/%d/status", m.Process.Pid)), name), "%g kB", &kib); err != nil {
			return 0, fmt.Errorf("cannot read %s of process %d: %w", name, m.Process.Pid, err)
		}
		most = max(most, kib/1024)
	}
	return most, nil
}

// threadTimes returns the CPU time of each thread of the members. The scheduler counts nanoseconds,
// whereas the 10 ms ticks of /proc/PID/stat are too coarse for an idle member.
func (c *cluster) threadTimes() (map[string]time.Duration, error) {
	times := map[string]time.Duration{}
	for _, m := range c.members {
		names, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", m.Process.Pid))
		before := len(times)
		for _, name := range names {
			var ns int64
			if _, err := fmt.Sscan(read(name), &ns); err == nil { // the thread may have exited
				times[name] = time.Duration(ns)
			}
		}
		if len(times) == before {
			return nil, fmt.Errorf("cannot read the scheduler statistics of process %d", m.Process.Pid)
		}
	}
	return times, nil
}

// cpuDuring returns the CPU time that the members use while do runs.
func (c *cluster) cpuDuring(do func() error) (used time.Duration, err error) {
	before, err := c.threadTimes()
	if err != nil {
		return 0, err
	}
	if err := do(); err != nil {
		return 0, err
	}
	after, err := c.threadTimes()
	for name, t := range after {
		used += t - before[name]
	}
	return used, err
}

// cpuOver returns the CPU time that the members use in the next d.
func (c *cluster) cpuOver(ctx context.Context, d time.Duration) (time.Duration, error) {
	return c.cpuDuring(func() error {
		pause(ctx, d)
		return ctx.Err()
	})
}

// drain waits until the members have finished their background work, and returns its CPU time.
func (c *cluster) drain(ctx context.Context) (total time.Duration, err error) {
	const window = 200 * time.Millisecond
	for range time.Minute / window {
		used, err := c.cpuOver(ctx, window)
		if total += used; err != nil || used < window/20 {
			return total, err
		}
	}
	return 0, errors.New("the members were still busy one minute after the load")
}

// pause waits and reports whether ctx is still active.
func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-t.C:
		return true
	}
}

func freePorts(n int) (ports []int, err error) {
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close()
		ports = append(ports, l.Addr().(*net.TCPAddr).Port)
	}
	return ports, nil
}
