package consulcmd

import (
	"context"
	"crypto/rand"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/hostcert"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/shell"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/certs"
	"holdfast.dev/holdfast/internal/store/state"
)

// agentCA is the built-in issuer of agent certificates.
const agentCA = "agent"

// enrolling is one run of `holdfast consul enroll`. Its exported fields are the JSON output.
type enrolling struct {
	Name      string `json:"name"`
	Directory string `json:"directory"`
	Serial    string `json:"serial"`
	Created   bool   `json:"created"` // false if the directory already contained the identity

	target cmdutil.Target
}

func consulEnroll(args []string, std streams) (err error) {
	var e enrolling
	set := flag.NewFlagSet("consul enroll", flag.ContinueOnError)
	set.StringVar(&e.Directory, "out", "", "`directory` to write the identity to; an existing identity of the node is kept, and receives the cluster's current addresses; - prints a tar archive")
	secret := set.String("secret", "", cmdutil.SecretUsage)
	output := set.String("output", "text", "text or json")
	connection := new(cobra.Command)
	e.target.AddFlags(connection)
	connection.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			set.Func(f.Name, f.Usage, f.Value.Set)
		}
	})
	if len(args) > 0 && !strings.HasPrefix(args[0], "-") { // package flag stops at the first argument
		args = slices.Concat(args[1:], args[:1])
	}
	if err := parse(set, args, std, "enroll NAME -out DIR", 1, 1); err != nil {
		return err
	}
	switch e.Name = set.Arg(0); {
	case *secret != "" && e.Directory != "" && e.Directory != cmdutil.Stdout:
		return errors.New("-secret prints the files; omit -out")
	case e.Directory == "" && *secret == "":
		return errors.New("-out DIR is required")
	case *output != "text" && *output != "json":
		return fmt.Errorf("-output %q: expected text or json", *output)
	case !regexp.MustCompile(`^[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*$`).MatchString(e.Name):
		return fmt.Errorf("node name %q is not a valid host name", e.Name)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	enroll := func(dir string, report io.Writer) error { return e.enroll(ctx, dir, report, *output == "json") }
	if *secret != "" || e.Directory == cmdutil.Stdout {
		return cmdutil.Printer{Out: std.out, Report: std.err, Directory: true, JSON: *output == "json", Secret: *secret}.Run(ctx, enroll)
	}
	return enroll(e.Directory, std.out)
}

// enroll writes the identity to dir, and reports the result to w.
func (e *enrolling) enroll(ctx context.Context, dir string, w io.Writer, asJSON bool) (err error) {
	if e.Directory, _, err = userfile.Path(dir); err != nil {
		return err
	}
	if err := e.run(ctx); err != nil {
		return err
	}
	if asJSON {
		return cmdutil.PrintJSON(w, e)
	}
	result := "enrolled " + e.Name
	if !e.Created {
		result = e.Name + " is already enrolled; its directory has the cluster's current addresses"
	}
	_, err = fmt.Fprintf(w, "%s\n%s contains a private key. Move it to the agent's host, and run there: holdfast consul agent -identity %[2]s -data-dir PATH\n", result, shell.Quote(e.Directory))
	return err
}

func (e *enrolling) run(ctx context.Context) error {
	issuer, err := api.ShowCA.At(agentCA).Call(ctx, &e.target, api.None{})
	if err != nil {
		return err
	}
	if issuer.Renew == nil {
		return cmdutil.WithHint(errors.New("no member has a public port, through which agents follow the cluster"), "restart the members with --listen-public")
	}
	if err := e.checkCluster(ctx, issuer.Renew); err != nil {
		return err
	}
	store := hostcert.In(e.Directory)
	if _, err := os.Lstat(store.Cert); errors.Is(err, fs.ErrNotExist) {
		return e.create(ctx, issuer.Renew)
	}
	if err := e.checkExisting(ctx, store); err != nil {
		return err
	}
	return store.Adopt(*issuer.Renew, issuer.CA)
}

// checkCluster returns an error if an agent with this name could not work in the cluster.
// Otherwise, it adds the cluster's datacenter and DNS domain to origin.
func (e *enrolling) checkCluster(ctx context.Context, origin *pkitypes.Origin) error {
	status, err := api.Status.Call(ctx, &e.target, api.None{})
	if err != nil {
		return err
	}
	if status.FeatureLevel < state.AgentLevel {
		return state.ErrFeatureLevel.WithHint("upgrade all members to this release and finish the upgrade; see: holdfast upgrade status")
	}
	if slices.ContainsFunc(status.Members, func(m admintypes.StatusMember) bool { return strings.EqualFold(m.Name, e.Name) }) {
		return cmdutil.WithHint(fmt.Errorf("%s is the name of a member", e.Name), "choose another node name for the agent")
	}
	trust, err := api.OwnTrust.Call(ctx, &e.target, api.None{})
	switch {
	case err != nil:
		return err
	case trust.TakenOver:
		return pkitypes.ErrTakenOver
	case trust.Discovery == nil:
		return errors.New("only an admin can enroll an agent")
	case len(trust.Discovery.Gossip) == 0:
		return cmdutil.WithHint(errors.New("no member takes part in gossip, which Consul agents need"), "restart the members with --listen-gossip ADDRESS:8301")
	}
	origin.Datacenter, origin.Domain = trust.Discovery.Datacenter, trust.Discovery.Domain
	return nil
}

// checkExisting returns an error unless the cluster still renews the certificate in the directory.
// An identity is never replaced, so a repeated command cannot readmit a revoked host.
func (e *enrolling) checkExisting(ctx context.Context, store hostcert.Store) error {
	unusable := func(why any) error {
		return cmdutil.WithHint(fmt.Errorf("%s contains no usable identity of %s: %v", e.Directory, e.Name, why), "if the host should have access to this cluster, run the command with a new directory")
	}
	leaf, _, err := store.Pair()
	if err != nil {
		return unusable(err)
	}
	if leaf.Subject.CommonName != e.Name {
		return unusable(fmt.Sprintf("the certificate is for %q", leaf.Subject.CommonName))
	}
	e.Serial = leaf.SerialNumber.Text(16)
	details, err := api.ShowCertificate.At(agentCA, e.Serial).Call(ctx, &e.target, api.None{})
	switch {
	case errors.Is(err, pkitypes.ErrNoSuchCertificate):
		return unusable("this cluster has no record of the certificate")
	case err != nil:
		return err
	case details.RevokedAt != nil:
		return unusable("the certificate is revoked")
	case !details.Renewable:
		return unusable("the certificate cannot be renewed")
	}
	return nil
}

// create writes a new key and its certificate.
func (e *enrolling) create(ctx context.Context, origin *pkitypes.Origin) error {
	files, err := cmdutil.CreateFiles(e.Directory, true, 0o600, hostcert.KeyFile, hostcert.CertFile, hostcert.CAFile, hostcert.OriginFile)
	if err != nil {
		return err
	}
	defer files.Discard()
	key, err := certs.GenerateKey(rand.Reader)
	if err != nil {
		return err
	}
	keyText, keyErr := certs.EncodeKey(key)
	originText, originErr := origin.Text()
	csr, err := certs.NewLeafRequest(certs.Source{Now: cmdutil.Now(), Rand: rand.Reader}, key, certs.DN{{Name: "commonName", Value: e.Name}}, nil)
	if err := errors.Join(keyErr, originErr, err); err != nil {
		return err
	}
	body := admintypes.SignBody{CSR: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr}))}
	answer, err := api.Sign.At(agentCA).Call(ctx, &e.target, body)
	if err != nil {
		return err
	}
	if err := files.Write(keyText, []byte(answer.Certificate), []byte(answer.CA), originText); err != nil {
		return cmdutil.UnwrittenCertificate(err, agentCA, answer.Serial)
	}
	e.Serial, e.Created = answer.Serial, true
	return nil
}
