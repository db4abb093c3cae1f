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
)

// NewCert returns the command `holdfast cert`.
func NewCert() *cobra.Command {
	cmd := &cobra.Command{
		Use: "cert", Short: "Issue, list, renew and revoke certificates",
		Long: `Issue, list, renew and revoke certificates, or renew them automatically with an
agent. To manage the CAs that issue them, use "holdfast ca".`,
		Example: `  holdfast cert issue client --name alice --out alice
  holdfast cert list --expiring 30d
  holdfast cert revoke client --name alice`,
	}
	cmd.AddCommand(
		newCertAgent(),
		cmdutil.Alias(newCAIssue(), "ca issue", "cert issue"),
		cmdutil.Alias(newCACerts(), "ca certs", "cert list"),
		cmdutil.Alias(newCARenew(), "ca renew", "cert renew"),
		cmdutil.Alias(newCARevoke(), "ca revoke", "cert revoke"),
	)
	cmdutil.Suggest(cmd, "create new get request", "cert issue")
	cmdutil.Suggest(cmd, "delete remove rm", "cert revoke")
	return cmd
}

// agentFlags are the flags of `holdfast cert agent`.
type agentFlags struct {
	file                string
	one                 certagent.Certificate
	copies              []string
	reload, renewBefore string
	metrics             string
}

func newCertAgent() *cobra.Command {
	var f agentFlags
	cmd := &cobra.Command{
		Use: "agent [DIR]", Short: "Keep certificates on this host fresh, for programs that only read files", Args: cobra.MaximumNArgs(1),
		Long: `Keep certificates fresh for programs that only read files: etcd, Consul, dockerd, nginx, haproxy, kube-apiserver. DIR is what
"holdfast ca issue --out DIR" has written.

The agent renews a certificate after two thirds of its life, also one that has ended while the host was off. It takes over what is
trusted (ca.pem) when that changes, writes all files, each in one step, and then runs the reload command, again and again until it
succeeds. While the cluster is away, the files stay as they are. The agent needs no certificate but those that it renews.

For several certificates use --config FILE, with these keys (SIGHUP reads the file again):

` + indent(agentExample),
		Example: `  holdfast cert agent /etc/nginx/tls --reload "nginx -s reload"
  holdfast cert agent /etc/holdfast/web --copy combined=/etc/haproxy/site.pem \
      --group haproxy --mode 0640 --reload "systemctl reload haproxy"`,
		RunE: func(cmd *cobra.Command, args []string) error { return runCertAgent(cmd, &f, args) },
	}
	s := cmd.Flags()
	s.StringVar(&f.file, "config", "", "file with certificates, YAML; instead of DIR")
	s.StringArrayVar(&f.copies, "copy", nil, "another file to write, as `KIND=FILE` with cert, key, ca, combined, pkcs12 or truststore (repeatable)")
	s.StringVar(&f.one.PasswordFile, "password-file", "", "file whose first line is the password of the copies pkcs12 and truststore")
	s.BoolVar(&f.one.Legacy, "legacy", false, "write these with 3DES and SHA-1, for programs that do not read AES in PKCS #12")
	s.StringVar(&f.one.Owner, "owner", "", "user who owns the files that the program reads (default: they keep their owner)")
	s.StringVar(&f.one.Group, "group", "", "group of these files")
	s.StringVar(&f.one.Mode, "mode", "", "mode of these files, such as 0640")
	s.StringVar(&f.reload, "reload", "", "command after a change, split at spaces and run without a shell")
	s.StringVar(&f.one.ReloadShell, "reload-shell", "", "the same for /bin/sh -c")
	s.BoolVar(&f.one.NewKey, "new-key", false, "create a new key with each renewal")
	s.StringVar(&f.renewBefore, "renew-before", "", "renew when so much of the life is left, such as 30d, if that is earlier than usual")
	s.StringVar(&f.metrics, "metrics", "", "HOST:PORT on loopback for /metrics (default: off)")
	return cmd
}

// agentExample is a configuration; a test reads it.
const agentExample = `metrics: 127.0.0.1:2382            # on loopback only; off by default
certificates:
  - dir: /etc/holdfast/web         # as "holdfast ca issue --out DIR" wrote it
    copy:                          # files as the program wants them; without any it reads those in dir
      cert: /etc/nginx/site.crt
      key: /etc/nginx/site.key
      ca: /etc/nginx/ca.crt
      combined: /etc/haproxy/site.pem   # certificates and key
      pkcs12: /etc/kafka/site.p12       # the same in PKCS #12
      truststore: /etc/kafka/trust.p12  # ca in PKCS #12, for Java
    password-file: /etc/kafka/password  # of these two; with "legacy: true" they have 3DES instead of AES
    owner: root                    # of the files that the program reads; by default they keep owner and mode
    group: haproxy
    mode: "0640"
    reload: [systemctl, reload, nginx, haproxy]   # or reload-shell: a line for /bin/sh
    reload-limit: 1m
    renew-before: 30d              # default: after two thirds of the life
    new-key: false                 # true: a new key with each renewal
`

// config returns the configuration of the file or of the flags.
func (f *agentFlags) config(cmd *cobra.Command, args []string) (*certagent.Config, error) {
	if f.file != "" {
		if len(args) > 0 || cmd.Flags().NFlag() > 1 {
			return nil, cmdutil.UsageError(errors.New("--config FILE has all settings: leave out DIR and the other flags"))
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
		return nil, cmdutil.UsageError(errors.New("give the directory of a certificate, or --config FILE"))
	}
	one := f.one
	one.Dir = args[0]
	for _, text := range f.copies {
		kind, name, _ := strings.Cut(text, "=")
		to := map[string]*string{"cert": &one.Copy.Cert, "key": &one.Copy.Key, "ca": &one.Copy.CA, "combined": &one.Copy.Combined, "pkcs12": &one.Copy.PKCS12, "truststore": &one.Copy.TrustStore}[kind]
		if to == nil || name == "" || *to != "" {
			return nil, cmdutil.UsageError(fmt.Errorf("--copy %q: write KIND=FILE, with each of cert, key, ca, combined, pkcs12 and truststore at most once", text))
		}
		*to = name
	}
	if strings.ContainsAny(f.reload, `'"\$|&;<>*`+"`") {
		return nil, cmdutil.UsageError(fmt.Errorf("--reload %q is run without a shell: use --reload-shell", f.reload))
	}
	one.Reload = strings.Fields(f.reload)
	var err error
	if one.RenewBefore, err = parseLife("--renew-before", f.renewBefore); err != nil {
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
	log := slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil))
	again := make(chan os.Signal, 1)
	signal.Notify(again, syscall.SIGHUP)
	defer signal.Stop(again)
	for {
		next, err := runAgentOnce(cmd.Context(), c, log, again, func() (*certagent.Config, error) { return f.config(cmd, args) })
		if err != nil || next == nil {
			cmdutil.NotifySystemd("STOPPING=1")
			return err
		}
		c = next
	}
}

// runAgentOnce runs an agent until ctx ends, or until a signal comes and the configuration can be read again: then it returns that one.
func runAgentOnce(ctx context.Context, c *certagent.Config, log *slog.Logger, again <-chan os.Signal, read func() (*certagent.Config, error)) (*certagent.Config, error) {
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
				log.Error("metrics are not served any more", "error", err)
			}
		})
	}
	work.Go(func() {
		a.Run(ctx, func() {
			log.Info("keeping certificates fresh", "count", len(c.Certificates))
			cmdutil.NotifySystemd("READY=1")
		})
	})
	for {
		select {
		case <-ctx.Done():
			return nil, nil
		case <-again:
			next, err := read()
			if err == nil {
				log.Info("the configuration was read again")
				return next, nil
			}
			log.Error("the configuration stays as it was", "error", err)
		}
	}
}
