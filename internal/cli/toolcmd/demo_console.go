package toolcmd

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/base/contexts"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/console"
	"holdfast.dev/holdfast/internal/console/backend"
	"holdfast.dev/holdfast/internal/security/authn"
)

// demoConsole is the console of a demo cluster.
type demoConsole struct {
	dir       string   // the demo's directory
	userDir   string   // contains the client context
	endpoints []string // if empty, those of the client context
	consulURL string
	cmd       *cobra.Command
	out       io.Writer
}

// context returns the demo's client context, which a member rewrites when it renews the certificate.
func (d demoConsole) context() (contexts.Context, error) {
	f, err := contexts.Load(d.userDir)
	if err != nil {
		return contexts.Context{}, err
	}
	c, err := f.Get("")
	if len(d.endpoints) > 0 {
		c.Endpoints = d.endpoints
	}
	return c, err
}

// resolve implements backend.Resolver.
func (d demoConsole) resolve(bool) ([]string, *adminclient.Client, error) {
	c, err := d.context()
	o := cmdutil.ClientOptions(c)
	o.CurrentTLS = func() authn.Outbound {
		if now, err := d.context(); err == nil {
			return cmdutil.OutboundTLS(now)
		}
		return cmdutil.OutboundTLS(c)
	}
	return c.Endpoints, adminclient.New(o), err
}

// start stores the sample data, starts the console and prints its link. The console runs until stop
// is called.
func (d demoConsole) start(ctx context.Context) (stop func(), err error) {
	ctx, cancel := context.WithCancel(ctx)
	cluster := backend.NewCluster(d.resolve)
	var running sync.WaitGroup
	stop = func() {
		cancel()
		running.Wait()
		cluster.Close()
	}
	c, err := d.context()
	if err != nil {
		return stop, err
	}
	fmt.Fprintln(d.out, "Adding sample keys, services, certificates and a backup schedule ...")
	data := sample{cluster: cluster, dir: d.dir, userDir: d.userDir}
	if err := data.store(ctx); err != nil {
		return stop, fmt.Errorf("failed to add the sample data: %w", err)
	}
	env, err := d.writeEnvironment(c, data.recoveryCode)
	if err != nil {
		return stop, err
	}
	if err := cmdutil.MakePrivate(d.cmd.OutOrStdout()); err != nil { // It receives the link that signs in.
		return stop, err
	}

	// With --context, a command that is pasted into another terminal cannot reach a real cluster.
	ui, err := console.Listen(console.LocalOptions{
		Address: netip.MustParseAddrPort("127.0.0.1:0"), Cluster: cluster, Writable: true, Name: "Demo cluster",
		Flags: acceptedFlags(d.cmd.Root(), connectionFlag{"context", c.Name}),
	})
	if err != nil {
		return stop, err
	}
	running.Go(func() {
		if err := ui.Serve(ctx); err != nil {
			fmt.Fprintf(d.out, "The console failed: %v\n", err)
		}
	})
	running.Go(func() { sampleTraffic(ctx, cluster) })
	fmt.Fprintf(d.out, `
Open the console in a browser. The link works once:

  %s

To run the commands that the console shows, first run: . %s

%s`, ui.NewLink(), shell.Quote(env), offerLinks(ctx, d.cmd.InOrStdin(), d.out, ui))
	return stop, nil
}

// writeEnvironment writes a shell script that points all commands at the demo, and returns its name.
func (d demoConsole) writeEnvironment(c contexts.Context, recoveryCode string) (string, error) {
	var script strings.Builder
	for _, v := range [][2]string{
		{"XDG_CONFIG_HOME", d.userDir}, {"HOLDFAST_BACKUP_CODE", recoveryCode}, {"CONSUL_HTTP_ADDR", d.consulURL},
		{"CONSUL_CACERT", c.CAFile}, {"CONSUL_CLIENT_CERT", c.CertFile}, {"CONSUL_CLIENT_KEY", c.KeyFile},
	} {
		fmt.Fprintf(&script, "export %s=%s\n", v[0], shell.Quote(v[1]))
	}
	if binary, err := os.Executable(); err == nil {
		fmt.Fprintf(&script, "export PATH=%s:\"$PATH\"\n", shell.Quote(filepath.Dir(binary)))
	}
	name := filepath.Join(d.dir, "env")
	return name, os.WriteFile(name, []byte(script.String()), 0o600)
}
