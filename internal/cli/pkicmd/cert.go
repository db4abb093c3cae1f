package pkicmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/certagent"
	"holdfast.dev/holdfast/internal/server/logs"
)

// NewCert returns the command `holdfast cert`.
func NewCert() *cobra.Command {
	cmd := &cobra.Command{
		Use: "cert", Short: "Issue, list, renew and revoke certificates",
		Long: `Issue, list, renew and revoke certificates, or renew them automatically with an
agent. To manage the issuing CAs, use "holdfast ca".`,
		Example: `  holdfast cert issue client --name alice --out alice
  holdfast cert list --expiring 30d
  holdfast cert revoke client --name alice`,
	}
	cmd.AddCommand(newCertAgent(), newCAIssue(), newCACerts(), newCertShow(), newCARenew(), newCARevoke())
	cmdutil.Suggest(cmd, "inspect info describe status verify check", "cert show")
	cmdutil.Suggest(cmd, "rotate", "cert renew", "rotate ca")
	cmdutil.Suggest(cmd, "create new get request", "cert issue")
	cmdutil.Suggest(cmd, "delete remove rm", "cert revoke")
	return cmd
}

// agentFlags holds the flags of `holdfast cert agent`.
type agentFlags struct {
	file                string
	cert                certagent.Certificate
	copies              []string
	reload, renewBefore string
	metrics             string
}

func newCertAgent() *cobra.Command {
	var f agentFlags
	cmd := &cobra.Command{
		Use: "agent [DIR]", Short: "Renew certificate files on this host automatically", Args: cobra.MaximumNArgs(1),
		Long: `Run an agent that automatically renews certificates for programs that read them
from files, such as etcd, Consul, dockerd, nginx, haproxy and kube-apiserver.
DIR is a directory written by "holdfast cert issue --out DIR".

The agent renews a certificate after two thirds of its lifetime, and also renews
certificates that expired while the host was down. The agent updates ca.pem when
the trusted CAs change. After a change, the agent replaces each file atomically
and then runs the reload command, which is retried until it succeeds. While the
cluster is unreachable, the files are left unchanged. The agent requires no
credentials other than the certificates that it renews.

With --oidc-token-file, --origin and --name, DIR can be empty. The agent then
obtains and renews a client certificate with an OIDC token, such as a Kubernetes
service account token, which it reads again for each request.

To manage several certificates, use --config FILE. SIGHUP reloads the file. The
following keys are supported:

` + indent(agentExample),
		Example: `  holdfast cert agent /etc/nginx/tls --reload "nginx -s reload"
  holdfast cert agent /etc/holdfast/web --copy combined=/etc/haproxy/site.pem \
      --group haproxy --mode 0640 --reload "systemctl reload haproxy"`,
		RunE: func(cmd *cobra.Command, args []string) error { return runCertAgent(cmd, &f, args) },
	}
	s := cmd.Flags()
	s.StringVar(&f.file, "config", "", "YAML file that lists the certificates to manage, instead of DIR")
	s.StringArrayVar(&f.copies, "copy", nil, "additional file to write, as `KIND=FILE`, where KIND is cert, key, ca, combined, pkcs12 or truststore (repeatable)")
	s.StringVar(&f.cert.PasswordFile, "password-file", "", "read the password for the pkcs12 and truststore files from the first line of this file")
	s.BoolVar(&f.cert.Legacy, "legacy", false, "use 3DES and SHA-1, for programs that do not support AES in PKCS #12")
	s.StringVar(&f.cert.Owner, "owner", "", "owner of the certificate and key files (default: unchanged)")
	s.StringVar(&f.cert.Group, "group", "", "group of the certificate and key files")
	s.StringVar(&f.cert.Mode, "mode", "", "permissions of the certificate and key files, such as 0640")
	s.StringVar(&f.reload, "reload", "", "command to run after the files change; arguments are split on spaces, and no shell is used")
	s.StringVar(&f.cert.ReloadShell, "reload-shell", "", "command to run with /bin/sh -c after the files change")
	s.BoolVar(&f.cert.NewKey, "new-key", false, "generate a new key for each renewal")
	s.StringVar(&f.renewBefore, "renew-before", "", "time before expiry at which to renew the certificate, such as 30d; ignored if the default renewal time is earlier")
	s.StringVar(&f.cert.TokenFile, "oidc-token-file", "", "obtain and renew a client certificate with the OIDC token in this `file`")
	s.StringVar(&f.cert.Origin, "origin", "", "`file` that locates the cluster for the first request with an OIDC token, as printed by \"holdfast ca show CA --output renew\"")
	s.StringVar(&f.cert.Name, "name", "", "common name to request with the OIDC token")
	s.StringVar(&f.metrics, "metrics", "", "loopback HOST:PORT on which to serve /metrics (default: off)")
	return cmd
}

// agentExample is the example configuration in the help text. A test verifies that the example is
// valid.
const agentExample = `metrics: 127.0.0.1:2382         # loopback only; off by default
certificates:
  - dir: /etc/holdfast/web      # written by "holdfast cert issue --out DIR"
    copy:                       # optional; otherwise the program reads dir
      cert: /etc/nginx/site.crt
      key: /etc/nginx/site.key
      ca: /etc/nginx/ca.crt
      combined: /etc/haproxy/site.pem   # certificates and key in PEM
      pkcs12: /etc/kafka/site.p12       # certificates and key in PKCS #12
      truststore: /etc/kafka/trust.p12  # trusted CAs in PKCS #12, for Java
    password-file: /etc/kafka/password  # for pkcs12 and truststore
    legacy: false               # true: use 3DES instead of AES in PKCS #12
    owner: root                 # owner, group and mode of the files that
    group: haproxy              # the program reads; unchanged by default
    mode: "0640"
    # Use reload-shell instead to run a command line with /bin/sh.
    reload: [systemctl, reload, nginx, haproxy]
    reload-limit: 1m
    renew-before: 30d           # default: after two thirds of the lifetime
    new-key: false              # true: generate a new key for each renewal
  - dir: /run/shop              # a client certificate for an OIDC token
    oidc-token-file: /run/oidc/token
    origin: /run/oidc/origin.yaml
    name: shop
`

// config returns the agent configuration from the --config file or from the other flags.
func (f *agentFlags) config(cmd *cobra.Command, args []string) (*certagent.Config, error) {
	if f.file != "" {
		if len(args) > 0 || cmd.Flags().NFlag() > 1 {
			return nil, cmdutil.UsageError(errors.New("--config FILE cannot be combined with DIR or other flags"))
		}
		data, err := userfile.ReadConfig(f.file)
		if err != nil {
			return nil, err
		}
		c, err := certagent.ReadConfig(data)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f.file, err)
		}
		return c, cmdutil.ExpandPaths(cmd, c.Paths()...)
	}
	if len(args) == 0 {
		return nil, cmdutil.UsageError(errors.New("specify a certificate directory or --config FILE"))
	}
	one := f.cert
	one.Dir = args[0]
	for _, text := range f.copies {
		kind, name, _ := strings.Cut(text, "=")
		to := map[string]*string{"cert": &one.Copy.Cert, "key": &one.Copy.Key, "ca": &one.Copy.CA, "combined": &one.Copy.Combined, "pkcs12": &one.Copy.PKCS12, "truststore": &one.Copy.TrustStore}[kind]
		if to == nil || name == "" || *to != "" {
			return nil, cmdutil.UsageError(fmt.Errorf("--copy %q: expected KIND=FILE, with each of cert, key, ca, combined, pkcs12 and truststore at most once", text))
		}
		*to = name
	}
	if strings.ContainsAny(f.reload, `'"\$|&;<>*`+"`") {
		return nil, cmdutil.UsageError(fmt.Errorf("--reload %q is run without a shell: use --reload-shell", f.reload))
	}
	one.Reload = strings.Fields(f.reload)
	var err error
	if one.RenewBefore, err = parseTTL("--renew-before", f.renewBefore); err != nil {
		return nil, err
	}
	c := &certagent.Config{Metrics: f.metrics, Certificates: []certagent.Certificate{one}}
	if err := c.Check(); err != nil {
		return nil, cmdutil.UsageError(err)
	}
	return c, cmdutil.ExpandPaths(cmd, c.Paths()...)
}

func runCertAgent(cmd *cobra.Command, f *agentFlags, args []string) error {
	c, err := f.config(cmd, args)
	if err != nil {
		return err
	}
	log := logs.NewText(cmdutil.LogOutput(cmd.ErrOrStderr()))
	hangup := make(chan os.Signal, 1)
	signal.Notify(hangup, syscall.SIGHUP)
	defer signal.Stop(hangup)
	for {
		next, err := runAgentOnce(cmd.Context(), c, log, hangup, func() (*certagent.Config, error) { return f.config(cmd, args) })
		if err != nil || next == nil {
			cmdutil.NotifySystemd("STOPPING=1")
			return err
		}
		c = next
	}
}

// runAgentOnce runs an agent until ctx is done, or until a signal arrives and the configuration is
// reloaded successfully. After a reload, runAgentOnce returns the new configuration.
func runAgentOnce(ctx context.Context, c *certagent.Config, log *slog.Logger, hangup <-chan os.Signal, read func() (*certagent.Config, error)) (*certagent.Config, error) {
	a, err := certagent.New(c, cmdutil.HostEnv(), log)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(ctx)
	var work sync.WaitGroup
	defer work.Wait()
	defer stop()
	if c.Metrics != "" {
		l, err := new(net.ListenConfig).Listen(ctx, "tcp", c.Metrics)
		if err != nil {
			return nil, err
		}
		work.Go(func() {
			if err := a.ServeMetrics(ctx, l); err != nil {
				log.Error("the metrics server stopped", "error", err)
			}
		})
	}
	work.Go(func() {
		a.Run(ctx, func() {
			log.Info("certificate agent started", "count", len(c.Certificates))
			cmdutil.NotifySystemd("READY=1")
		})
	})
	for {
		select {
		case <-ctx.Done():
			return nil, nil
		case <-hangup:
			next, err := read()
			if err == nil {
				log.Info("reloaded the configuration")
				return next, nil
			}
			log.Error("cannot reload the configuration; keeping the previous configuration", "error", err)
		}
	}
}
