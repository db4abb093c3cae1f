package toolcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/cli/clustercmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/server/logs"
	"holdfast.dev/holdfast/internal/server/member"
	"holdfast.dev/holdfast/internal/server/node"
)

// NewDemo returns the command `holdfast demo`.
func NewDemo() *cobra.Command {
	var once bool
	members := 1
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Try Holdfast with a temporary cluster",
		Long: `Start a secure server in an empty temporary directory. The demo uses mutual TLS
to write and read a key, adds sample data, and prints connection instructions
and a link to the web console. It runs until you press Ctrl-C. The directory and
its encryption key are deleted on exit. Existing client contexts are not
modified. The demo uses the default ports if they are free, and other free ports
otherwise.

With --members 3, the demo starts a cluster with one process per member and
writes to it continuously. Kill a member to see how the writes are affected. The
member is restarted after ten seconds.`,
		Args: cobra.NoArgs,
		Example: `  holdfast demo
  holdfast demo --members 3`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case members == 1:
				return runDemo(cmd, once)
			case once:
				return cmdutil.UsageError(errors.New("--once can only be used with a single member"))
			}
			return runDemoMembers(cmd, members)
		},
	}
	cmd.Flags().IntVar(&members, "members", members, "number of members")
	cmd.Flags().BoolVar(&once, "once", false, "exit after writing and reading the sample key")
	return cmd
}

func runDemo(cmd *cobra.Command, once bool) (err error) {
	ctx, out := cmd.Context(), cmd.OutOrStdout()
	dir, err := os.MkdirTemp("", "holdfast-demo-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	c, err := demoConfig(ctx, dir)
	if err != nil {
		return err
	}
	if _, err := c.Validate(); err != nil {
		return err
	}
	log, err := logs.Open(c.Log, logs.Streams{Stdout: out, Stderr: out})
	if err != nil {
		return err
	}
	env := member.System(log.Logger)
	env.UserConfigDir = filepath.Join(dir, "config")
	fmt.Fprintf(out, "Starting a secure server in the empty directory %s ...\n\n", c.DataDir)
	n, err := node.Start(ctx, c, env)
	if err != nil {
		return err
	}
	stop := func() error {
		s, cancel := node.StopContext()
		defer cancel()
		return n.Stop(s)
	}
	select {
	case <-n.Ready():
	case <-n.Done():
		return n.Wait()
	case <-ctx.Done():
		return stop()
	}
	if err := demoKey(ctx, out, env.UserConfigDir); err != nil {
		return errors.Join(err, stop())
	}
	if once {
		return stop()
	}
	stopConsole, err := demoConsole{dir: dir, userDir: env.UserConfigDir, consulURL: c.Listen.Consul.String(), cmd: cmd, out: out}.start(ctx)
	defer stopConsole()
	if ctx.Err() != nil {
		return stop()
	} else if err != nil {
		return errors.Join(err, stop())
	}
	fmt.Fprint(out, demoFarewell)
	return clustercmd.AwaitMember(ctx, n, log.Logger)
}

const demoFarewell = "Press Ctrl-C to stop the demo and delete its data.\n\n"

// demoConfig returns the default configuration with loopback addresses and free ports.
func demoConfig(ctx context.Context, dir string) (*config.Config, error) {
	c := config.Server()
	c.Name, c.DataDir, c.Advertise.Host = "demo", filepath.Join(dir, "data"), "127.0.0.1"
	c.Listen.Consul = config.URLs{{Scheme: "https", Host: "127.0.0.1:8501"}}
	for _, u := range []config.URLs{c.Listen.Client, c.Listen.Peer, c.Listen.Public, c.Listen.Consul} {
		port, err := demoPort(ctx, u[0].Port())
		if err != nil {
			return nil, err
		}
		u[0].Host = net.JoinHostPort("127.0.0.1", port)
	}
	return c, nil
}

// demoPort returns port if it is free, otherwise another free port.
func demoPort(ctx context.Context, port string) (string, error) {
	var lc net.ListenConfig
	for _, p := range []string{port, "0"} {
		l, err := lc.Listen(ctx, "tcp", net.JoinHostPort("127.0.0.1", p))
		if err != nil {
			continue
		}
		_, got, err := net.SplitHostPort(l.Addr().String())
		return got, errors.Join(err, l.Close())
	}
	return "", errors.New("no free port on 127.0.0.1")
}

// demoClient connects with the client context that a server has written.
func demoClient(userDir string) (contexts.Context, *clientv3.Client, error) {
	f, err := contexts.Load(userDir)
	if err != nil {
		return contexts.Context{}, nil, err
	}
	c, err := f.Get("")
	if err != nil {
		return c, nil, err
	}
	conf, err := authn.OutboundConfig(cmdutil.OutboundTLS(c), cmdutil.ClientEnv())
	if err != nil {
		return c, nil, err
	}
	cl, err := clientv3.New(clientv3.Config{Endpoints: c.Endpoints, TLS: conf, DialTimeout: 5 * time.Second, Logger: zap.NewNop()})
	return c, cl, err
}

// demoKey writes and reads a key using the client context that the server has written, and prints
// how other clients can connect.
func demoKey(ctx context.Context, out io.Writer, userDir string) error {
	c, cl, err := demoClient(userDir)
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	put, err := cl.Put(ctx, "greeting", "hello, sealed world")
	if err != nil {
		return err
	}
	got, err := cl.Get(ctx, "greeting")
	if err != nil {
		return err
	}
	if len(got.Kvs) != 1 {
		return errors.New("failed to read back the sample key: key not found")
	}
	fmt.Fprintf(out, `
Wrote the key greeting over mutual TLS (revision %d) and read it back: %q

Connect from another terminal:

  XDG_CONFIG_HOME=%s %s ctl get greeting
  XDG_CONFIG_HOME=%s %s status
  etcdctl --endpoints %s \
    --cacert %s \
    --cert %s \
    --key %s get greeting

`, put.Header.Revision, got.Kvs[0].Value, userDir, os.Args[0], userDir, os.Args[0], strings.Join(c.Endpoints, ","), c.CAFile, c.CertFile, c.KeyFile)
	return nil
}
