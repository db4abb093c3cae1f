package toolcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/console"
	"holdfast.dev/holdfast/internal/console/backend"
)

// uiFlags holds the flags of `holdfast ui`.
type uiFlags struct {
	target           cmdutil.Target
	listen           string
	write, noBrowser bool
}

// NewUI returns the command `holdfast ui`.
func NewUI() *cobra.Command {
	var f uiFlags
	cmd := &cobra.Command{
		Use:   "ui",
		Short: "Open the web console in a browser",
		Long: `Serve the web console on a loopback address and open it in a browser. The
console shows cluster health, backups, keys, services, certificates, permissions
and the audit log. It runs until you press Ctrl-C.

The console connects with your client context, so it has your permissions and
the browser needs no certificate. It is read-only unless you pass --write.

The printed link signs in one browser and works only once. Press Enter to get a
new link. To use the console on a remote host, forward its port with SSH. If the
local port differs, change the port in the link.`,
		Args: cobra.NoArgs,
		Example: `  holdfast ui
  holdfast ui --write
  ssh -t -L 8380:127.0.0.1:8380 HOST sudo holdfast ui --listen 127.0.0.1:8380`,
		RunE: func(cmd *cobra.Command, _ []string) error { return f.run(cmd) },
	}
	cmd.Flags().StringVar(&f.listen, "listen", "127.0.0.1:0", "loopback address and port of the console; port 0 selects a free port")
	cmd.Flags().BoolVar(&f.write, "write", false, "allow changes, such as editing keys and revoking certificates")
	cmd.Flags().BoolVar(&f.noBrowser, "no-browser", false, "print the link without opening a browser")
	cmdutil.AddResultFlag(cmd)
	f.target.AddFlags(cmd)
	f.target.AddUserFlag(cmd)
	return cmd
}

// uiResult is the JSON output of `holdfast ui`.
type uiResult struct {
	URL      string `json:"url"`
	Link     string `json:"link"`
	Writable bool   `json:"writable"`
}

func (f *uiFlags) run(cmd *cobra.Command) error {
	address, err := netip.ParseAddrPort(f.listen)
	if err != nil || !address.Addr().IsLoopback() {
		return cmdutil.WithHint(cmdutil.UsageError(fmt.Errorf("--listen %q: expected a loopback address and a port, such as 127.0.0.1:8380", f.listen)),
			"the console acts with your credentials, so it does not accept connections from other hosts; forward its port with `ssh -L`")
	}
	c, err := f.target.Resolve()
	if err != nil {
		return err
	}
	f.target = *f.target.WithEnvironment()
	shown := f.target
	f.target.Context = c.Name // stay with this cluster if the user selects another context
	o := console.LocalOptions{Address: address, Writable: f.write, Name: f.target.Endpoints}
	if o.Name == "" {
		shown.Context, o.ClusterID = c.Name, c.Name
		if o.Name = "cluster " + c.Name; c.Name == "" {
			o.Name = strings.Join(c.Endpoints, ",")
		}
	}
	cluster := backend.NewCluster(resolverOf(&f.target))
	defer cluster.Close()
	if err := checkConnection(cmd, cluster); err != nil {
		return err
	}
	var page redirectPage
	defer page.remove()
	o.Cluster, o.Flags, o.SignedIn = cluster, acceptedFlags(cmd.Root(), connectionFlags(&shown)...), page.remove
	if err := cmdutil.MakePrivate(cmd.OutOrStdout()); err != nil { // It receives the link that signs in.
		return err
	}
	ui, err := console.Listen(o)
	if errors.Is(err, syscall.EADDRINUSE) {
		return cmdutil.WithHint(err, "choose another port, or omit --listen to use a free port")
	} else if err != nil {
		return err
	}
	mode := "read-only; pass --write to allow changes"
	if f.write {
		mode = "changes are allowed"
	}
	link := ui.NewLink()
	err = cmdutil.PrintResult(cmd, uiResult{ui.URL(), link, f.write}, "The console for %s is running (%s).\nThis link signs in one browser:\n\n  %s\n\n", cmdutil.Printable(o.Name), mode, link)
	if err != nil {
		return err
	}
	if !f.noBrowser {
		page.open(link, cmd.ErrOrStderr())
	}
	fmt.Fprintln(cmdutil.Notes(cmd), offerLinks(cmd.Context(), cmd.InOrStdin(), cmdutil.Notes(cmd), ui)+"Press Ctrl-C to stop the console.")
	return ui.Serve(cmd.Context())
}

// resolverOf returns the resolver for the members that t selects.
func resolverOf(t *cmdutil.Target) backend.Resolver {
	return func(all bool) ([]string, *adminclient.Client, error) {
		resolve := t.Resolve
		if all {
			resolve = t.ResolveAll
		}
		c, err := resolve()
		if err != nil {
			return nil, nil, err
		}
		client, err := t.ClientFor(c)
		return c.Endpoints, client, err
	}
}

// checkConnection returns an error if the flags or the credentials cannot work. An outage is only a
// warning, because the console reconnects automatically.
func checkConnection(cmd *cobra.Command, cluster *backend.Cluster) error {
	ctx, cancel := context.WithTimeout(cmd.Context(), 15*time.Second)
	defer cancel()
	_, _, err := cluster.Get(ctx, "/version") // needs no permission
	switch {
	case err == nil, errors.Is(err, backend.ErrNotServed):
		return nil
	case fault.From(err).Kind != fault.Unavailable, errors.Is(err, cmdutil.ErrUsage), errors.Is(err, adminclient.ErrEndpoint), errors.As(err, new(*fs.PathError)):
		return err
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "warning: the console cannot reach the cluster, and will keep trying: %v\n", err)
	if hint := cmdutil.HintOf(err); hint != "" {
		fmt.Fprintf(cmd.ErrOrStderr(), "hint: %s\n", hint)
	}
	return nil
}
