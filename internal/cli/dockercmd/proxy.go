package dockercmd

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/crlwatch"
	"holdfast.dev/holdfast/internal/clients/dockerauthz"
	"holdfast.dev/holdfast/internal/clients/proxy"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/server/logs"
)

// proxyFlags holds the flags of `holdfast proxy`.
type proxyFlags struct {
	followFlags
	listen, to string
	minVersion string
	clients    []string
	names      []string
}

// NewProxy returns the command `holdfast proxy`.
func NewProxy() *cobra.Command {
	var f proxyFlags
	cmd := &cobra.Command{
		Use: "proxy DIR --listen HOST:PORT --to ADDRESS", Short: "Serve a local socket over mutual TLS, with revocation checks", Args: cobra.ExactArgs(1),
		Long: `Run a mutual TLS proxy in front of a backend that does not fully verify client
certificates. The proxy forwards any protocol to a Unix socket or a port on this
host. DIR contains the proxy's certificate, as written by
"holdfast cert issue --out DIR". Clients need a certificate from the same CA.

When a certificate is revoked, the proxy closes all connections that use the
certificate within one second, including streams. Connections are also closed
when the client certificate expires. If the cluster is unreachable for longer
than --grace, the proxy rejects new clients and closes existing connections,
and tells HTTP/1.1 clients why. A client with a revoked certificate sees only a
TLS alert, and the proxy logs the reason. The proxy loads renewed certificates
without a restart; run "holdfast cert agent DIR" to renew the certificates
automatically.

The service behind the proxy cannot identify clients, so restrict access to the
service's socket. With --rules, the proxy parses Docker API requests and
authorizes each request.

` + rulesHelp,
		Example: `  holdfast proxy /etc/docker/tls --listen 0.0.0.0:2376 \
      --to unix:///run/docker.sock
  holdfast proxy /etc/holdfast/db --listen 0.0.0.0:6432 --to 127.0.0.1:5432 \
      --name billing --name reports`,
		RunE: func(cmd *cobra.Command, args []string) error { return runProxy(cmd, &f, args[0]) },
	}
	s := cmd.Flags()
	s.StringVar(&f.listen, "listen", "", "address to listen on for client connections (HOST:PORT)")
	s.StringVar(&f.to, "to", "", "address of the backend behind the proxy: unix:///PATH, or a loopback HOST:PORT")
	s.StringArrayVar(&f.clients, "clients", nil, "`directory` containing the ca.pem and renew.yaml of an additional client CA to trust (repeatable)")
	s.StringArrayVar(&f.names, "name", nil, "client common name to accept (repeatable; default: all)")
	s.StringVar(&f.minVersion, "tls-min-version", "TLS1.2", "minimum TLS `version` of clients: TLS1.2 or TLS1.3")
	f.flags(cmd)
	return cmd
}

// cipherSuites returns the TLS 1.2 cipher suites that --tls-min-version allows. Like all suites of
// TLS 1.3, they have forward secrecy and authenticated encryption.
func (f *proxyFlags) cipherSuites() ([]string, error) {
	switch f.minVersion {
	case "TLS1.2":
		return []string{
			"TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
			"TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
			"TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
		}, nil
	case "TLS1.3":
		return nil, nil
	}
	return nil, cmdutil.UsageError(fmt.Errorf("--tls-min-version %q: expected TLS1.2 or TLS1.3", f.minVersion))
}

// service returns the network and address that --to specifies.
func (f *proxyFlags) service() (network, address string, err error) {
	if path, ok := strings.CutPrefix(f.to, "unix://"); ok && strings.HasPrefix(path, "/") && path != "/" {
		return "unix", path, nil
	}
	host, _, err := net.SplitHostPort(f.to)
	if ip := net.ParseIP(host); err != nil || host != "localhost" && (ip == nil || !ip.IsLoopback()) {
		return "", "", cmdutil.UsageError(fmt.Errorf("--to %q: expected unix:///PATH, or HOST:PORT on loopback, because the backend connection is not encrypted", f.to))
	}
	return "tcp", f.to, nil
}

func runProxy(cmd *cobra.Command, f *proxyFlags, dir string) error {
	network, address, err := f.service()
	if err != nil {
		return err
	}
	if _, _, err := net.SplitHostPort(f.listen); err != nil {
		return cmdutil.UsageError(fmt.Errorf("--listen %q: expected HOST:PORT", f.listen))
	}
	suites, err := f.cipherSuites()
	if err != nil {
		return err
	}
	if err := f.check(); err != nil {
		return err
	}
	log := logs.NewText(cmdutil.LogOutput(cmd.ErrOrStderr()))
	o := proxy.Options{Registry: authn.NewRegistry(), Network: network, Address: address, Now: time.Now, Log: log}
	var rules atomic.Pointer[dockerauthz.Rules]
	if f.rules != "" {
		r, err := f.readRules()
		if err != nil {
			return err
		}
		rules.Store(r)
		o.Allow = func(user, method, uri string) bool { return rules.Load().Allow(user, method, uri) }
	}
	var p *proxy.Proxy
	follower, err := f.follower(append([]string{dir}, f.clients...), log, func() { p.Recheck() })
	if err != nil {
		return err
	}
	o.Check = follower.Check
	identity, err := f.identity(dir, suites, o, follower)
	if err != nil {
		return err
	}
	if file := hostcert.In(dir).Cert; lacksServerAuth(file) {
		log.Warn("clients will reject the proxy's certificate, because it is not a server certificate", "file", file,
			"hint", "issue a certificate with the profile docker-engine or server (holdfast cert issue)")
	}
	l, err := new(net.ListenConfig).Listen(cmd.Context(), "tcp", f.listen)
	if err != nil {
		return err
	}
	if o.Gate, err = authn.NewGate(l, authn.GateOptions{
		Side: authn.ClientSide, Routes: authn.ServeStream, TLS: identity, Registry: o.Registry, Log: log, Now: time.Now,
	}); err != nil {
		return errors.Join(err, l.Close())
	}
	p = proxy.New(o)
	ctx, stop := context.WithCancel(cmd.Context())
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()
	f.runFollower(ctx, &work, follower, log)
	work.Go(func() { f.reloadRulesOnSIGHUP(ctx, log, func(r *dockerauthz.Rules) { rules.Store(r) }) })
	work.Go(func() {
		for now := range wait.Every(ctx, time.Second) {
			identity.Tick(now)
		}
	})
	log.Info("serving", "listen", l.Addr().String(), "to", f.to)
	cmdutil.NotifySystemd("READY=1")
	err = p.Serve(ctx)
	cmdutil.NotifySystemd("STOPPING=1")
	return err
}

// lacksServerAuth reports whether file has a certificate whose usages exclude TLS servers.
func lacksServerAuth(file string) bool {
	text, _ := userfile.ReadFile(file, pemfile.MaxSize) // identity reports an unreadable file
	chain, err := certs.ParseCertificates(text)
	return err == nil && len(chain[0].ExtKeyUsage) > 0 && !slices.Contains(chain[0].ExtKeyUsage, x509.ExtKeyUsageServerAuth)
}

// identity returns the proxy's TLS identity, which reloads its files when they change.
func (f *proxyFlags) identity(dir string, suites []string, o proxy.Options, follower *crlwatch.Follower) (*authn.Identity, error) {
	files := hostcert.In(dir)
	var more []string
	for _, other := range f.clients {
		if info, err := os.Stat(other); err != nil {
			return nil, err
		} else if !info.IsDir() {
			return nil, cmdutil.UsageError(fmt.Errorf("--clients %s: expected a directory with %s and %s", other, hostcert.CAFile, hostcert.OriginFile))
		}
		more = append(more, filepath.Join(other, hostcert.CAFile))
	}
	env := cmdutil.HostEnv()
	env.Log, env.Registry = o.Log, o.Registry
	env.Revoked = func(c policy.Certificate) (bool, error) {
		switch err := follower.Check(c); {
		case errors.Is(err, crlwatch.ErrRevoked):
			return true, nil
		case errors.Is(err, crlwatch.ErrClusterUnreachable): // accept the handshake so that the proxy can report the reason
			return false, nil
		default:
			return false, err
		}
	}
	return authn.New(authn.Config{
		Side: authn.ClientSide, CertFile: files.Cert, KeyFile: files.Key, TrustedCAFile: files.CA, MoreCAFiles: more, ClientCertAuth: true, AllowedCNs: f.names,
		MinVersion: f.minVersion, CipherSuites: suites,
		Flag: func(name string) string {
			switch name {
			case "client-cert-allowed-cn":
				return "--name"
			case "tls-min-version":
				return "--" + name
			case "trusted-ca-file":
				return hostcert.CAFile
			case "cert-file":
				return hostcert.CertFile
			}
			return name
		},
	}, env)
}
