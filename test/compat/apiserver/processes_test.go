package apiserver

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	mathrand "math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// version is that of k8s.io/kubernetes in go.mod. A kube-apiserver that is built without it takes itself for a development build.
const version = "1.37.2"

// cached builds a program of Kubernetes, unless the variable names one. It takes minutes, so the program stays in the user's cache directory.
func cached(t *testing.T, name, variable string) string {
	t.Helper()
	if path := os.Getenv(variable); path != "" {
		return path
	}
	cache, err := os.UserCacheDir()
	check(t, err)
	path := filepath.Join(cache, "holdfast-test", name+"-"+version)
	if _, err := os.Stat(path); err != nil {
		t.Logf("building %s: this takes minutes, once", name)
		v := "-X k8s.io/component-base/version."
		build(t, ".", path, "k8s.io/kubernetes/cmd/"+name, "-ldflags", "-s -w "+v+"gitVersion=v"+version+" "+v+"gitMajor=1 "+v+"gitMinor="+strings.Split(version, ".")[1])
	}
	return path
}

// stores builds Holdfast and etcd.
func stores(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{"holdfast": os.Getenv("HOLDFAST_BIN"), "etcd": etcdProgram(t, dir, "etcd", "server")}
	if all["holdfast"] == "" {
		all["holdfast"] = filepath.Join(dir, "holdfast")
		build(t, filepath.Join("..", "..", ".."), all["holdfast"], "./cmd/holdfast")
	}
	return all
}

// etcdProgram puts a program of etcd into dir. It builds the program, unless HOLDFAST_ETCD_PROGRAMS names a directory that has it.
func etcdProgram(t *testing.T, dir, name, module string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if from := os.Getenv("HOLDFAST_ETCD_PROGRAMS"); from != "" {
		check(t, os.Symlink(filepath.Join(from, name), path))
	} else {
		build(t, filepath.Join("..", "etcd"), path, "go.etcd.io/etcd/"+module+"/v3")
	}
	return path
}

// programs builds the stores, etcd's tools and the API server.
func programs(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := stores(t, dir)
	all["kube-apiserver"] = cached(t, "kube-apiserver", "KUBE_APISERVER")
	for _, name := range []string{"etcdctl", "etcdutl"} {
		all[name] = etcdProgram(t, dir, name, name)
	}
	return all
}

// setting returns the positive number that a variable of the environment has, or else the usual one.
func setting(t *testing.T, variable string, usual int) int {
	t.Helper()
	text := os.Getenv(variable)
	if text == "" {
		return usual
	}
	n, err := strconv.Atoi(text)
	if err != nil || n <= 0 {
		t.Fatalf("%s is %q, not a positive number", variable, text)
	}
	return n
}

func build(t *testing.T, dir, binary, program string, flags ...string) {
	t.Helper()
	cmd := exec.Command("go", append(append([]string{"build", "-o", binary}, flags...), program)...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("building %s: %v\n%s", program, err, out)
	}
}

// process is a server, or a command that waits for its user.
type process struct {
	name string
	cmd  *exec.Cmd
	out  output
	done chan struct{}
}

type output struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

// Write implements io.Writer.
func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buf.Write(b)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buf.String()
}

func (o *output) tail() string {
	text := o.String()
	return text[max(0, len(text)-4000):]
}

func launch(t *testing.T, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{name: filepath.Base(cmd.Path), cmd: cmd, done: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = &p.out, &p.out
	check(t, cmd.Start())
	go func() {
		cmd.Wait() //nolint:errcheck // whoever waits looks at the state of the process
		close(p.done)
	}()
	t.Cleanup(func() {
		cmd.Process.Kill() //nolint:errcheck // it may have ended
		<-p.done
		if t.Failed() {
			t.Logf("%s:\n%s", p.name, p.out.tail())
		}
	})
	return p
}

// says waits until the process has printed text.
func (p *process) says(t *testing.T, text string) {
	t.Helper()
	p.await(t, text, func() error {
		if !strings.Contains(p.out.String(), text) {
			return errors.New("it has not said so")
		}
		return nil
	})
}

// await asks f until it finds nothing wrong.
func (p *process) await(t *testing.T, what string, f func() error) {
	t.Helper()
	tick, limit := time.NewTicker(20*time.Millisecond), time.After(3*time.Minute)
	defer tick.Stop()
	for {
		err := f()
		if err == nil {
			return
		}
		select {
		case <-p.done:
			t.Fatalf("%s has ended before %q:\n%s", p.name, what, p.out.tail())
		case <-limit:
			t.Fatalf("%s: %q: %v", p.name, what, err)
		case <-tick.C:
		}
	}
}

// stop ends a server as an init system does.
func (p *process) stop(t *testing.T) {
	t.Helper()
	check(t, p.cmd.Process.Signal(syscall.SIGTERM))
	select {
	case <-p.done:
	case <-time.After(2 * time.Minute):
		t.Fatalf("%s does not end", p.name)
	}
}

// end ends an API server. After SIGTERM it waits up to a minute for its watches, though it takes no requests any more.
func (p *process) end(t *testing.T) {
	t.Helper()
	check(t, p.cmd.Process.Signal(syscall.SIGTERM))
	select {
	case <-p.done:
	case <-time.After(2 * time.Second):
		check(t, p.cmd.Process.Kill())
		<-p.done
	}
}

// run runs a command to its end.
func run(t *testing.T, binary string, args ...string) string {
	t.Helper()
	out, err := exec.Command(binary, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", filepath.Base(binary), strings.Join(args, " "), err, out)
	}
	return string(out)
}

// documented returns the commands that a page of docs/cluster has below a mark.
func documented(t *testing.T, page, mark string, change ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "..", "docs", "cluster", page))
	check(t, err)
	_, rest, _ := strings.Cut(string(text), "<!-- "+mark+" -->\n```\n")
	block, _, ok := strings.Cut(rest, "```")
	if !ok {
		t.Fatalf("%s has no commands below %q", page, mark)
	}
	return strings.NewReplacer(change...).Replace(block)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// freePort returns a port that was free a moment ago, below the range that the kernel takes for outgoing connections.
func freePort(t *testing.T) int {
	t.Helper()
	for range 1000 {
		port := 10_000 + mathrand.IntN(20_000)
		if l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port)); err == nil {
			check(t, l.Close())
			return port
		}
	}
	t.Fatal("no free port")
	return 0
}

// pki has an authority and what it signs, as files NAME.crt and NAME.key.
type pki struct {
	t    *testing.T
	dir  string
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	last int64
}

func newPKI(t *testing.T, dir string) *pki {
	t.Helper()
	p := &pki{t: t, dir: dir}
	p.cert, p.key = p.sign("ca", &x509.Certificate{Subject: pkix.Name{CommonName: "ca"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign})
	return p
}

// issue signs a certificate for servers and clients on this host.
func (p *pki) issue(name string, organization ...string) {
	p.sign(name, &x509.Certificate{
		Subject: pkix.Name{CommonName: name, Organization: organization}, KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	})
}

func (p *pki) sign(name string, template *x509.Certificate) (*x509.Certificate, *ecdsa.PrivateKey) {
	p.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(p.t, err)
	p.last++
	template.SerialNumber, template.NotBefore, template.NotAfter = big.NewInt(p.last), time.Now().Add(-time.Hour), time.Now().Add(24*time.Hour)
	parent, signer := p.cert, p.key
	if parent == nil {
		parent, signer = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer)
	check(p.t, err)
	cert, err := x509.ParseCertificate(der)
	check(p.t, err)
	private, err := x509.MarshalECPrivateKey(key)
	check(p.t, err)
	check(p.t, os.WriteFile(p.file(name+".crt"), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o644))
	check(p.t, os.WriteFile(p.file(name+".key"), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: private}), 0o600))
	return cert, key
}

func (p *pki) file(name string) string { return filepath.Join(p.dir, name) }
