package pkicmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/backup"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// NewRotate returns the command `holdfast rotate`.
func NewRotate() *cobra.Command {
	var t authorityTarget
	var all bool
	plan := rotationPlan{t: &t.Target}
	cmd := &cobra.Command{
		Use: "rotate", Short: "Rotate CAs, the cluster secret and other keys without downtime",
		Long: `Rotate the cluster's CAs, secret and other keys without downtime.

--all rotates all CAs and keys, including the KMS keys for Kubernetes API
servers and every member's data keys. With --code-out, the backup keys are also
rotated. Add --dry-run to see the plan first. Docker swarms, external CAs, the
join secret and the members' key encryption keys (KEKs) require manual steps,
which the command lists.

--keep-roots omits everything that would change a ca.pem: the cluster's root,
the services root and the named CAs. Running clients do not notice such a
rotation, but it does not exclude a compromised member.

Other commands replace these secrets:

  a certificate and its key         holdfast cert issue, and then
                                    holdfast cert revoke
  a member's recovery code          holdfast seal recovery create, and then
                                    holdfast seal slots remove
  the gossip key of Consul servers  holdfast consul keyring
  an etcd user's password           holdfast ctl user passwd
  an EncryptionConfiguration key    holdfast seal reencrypt, after you have
                                    changed the file on every member`,
		Args: cobra.NoArgs,
		Example: `  # The routine rotation, once a year.
  holdfast rotate --all --keep-roots

  # Rotate everything after a member was compromised.
  holdfast rotate --all --dry-run
  holdfast rotate --all

  # Rotate one CA, and check the progress.
  holdfast rotate ca web
  holdfast rotate status web`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !all && (plan.dryRun || plan.codeOut != "" || plan.yes) {
				return cmdutil.UsageError(errors.New("--yes, --dry-run and --code-out require --all"))
			}
			if !all && plan.keepRoots {
				return cmdutil.UsageError(errors.New("--keep-roots requires --all"))
			}
			if !all && plan.confirm != "" {
				return cmdutil.UsageError(errors.New("--confirm requires --all"))
			}
			if !all {
				return cmd.Help()
			}
			return plan.run(cmd, t.output)
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "start rotating every CA and key that can be rotated")
	cmd.Flags().BoolVar(&plan.keepRoots, "keep-roots", false, "with --all, keep the cluster's root and the named CAs, which clients trust")
	cmd.Flags().BoolVar(&plan.dryRun, "dry-run", false, "print the rotation plan for --all without making changes")
	cmd.Flags().StringVar(&plan.codeOut, "code-out", "", "with --all, also rotate the backup keys and write the new recovery code to this new `FILE`")
	cmdutil.AcceptStdout(cmd, "code-out")
	cmd.Flags().StringVar(&plan.confirm, "confirm", "", "with --all, first activate the code in `FILE`, which \"rotate backup --code-out -\" has printed; - reads standard input")
	cmd.MarkFlagsMutuallyExclusive("confirm", "code-out")
	cmd.MarkFlagsMutuallyExclusive("confirm", "dry-run")
	cmdutil.AddEphemeralFlag(cmd)
	cmdutil.AddYesFlag(cmd, &plan.yes)
	t.flags(cmd)
	cmd.AddCommand(newRotateCA(), newRotateSecret(), newRotateJoinSecret(), newRotateGossip(), newRotateBackup(), newRotateStatus())
	cmdutil.Suggest(cmd, "all everything", "rotate --all")
	cmdutil.Suggest(cmd, "key keys seal encryption data dek", "rotate data-keys", "rotate kek")
	cmdutil.Suggest(cmd, "root issuer", "rotate ca")
	cmdutil.Suggest(cmd, "cert certs certificate certificates tls", "cert renew", "rotate ca")
	cmdutil.Suggest(cmd, "recovery recovery-code code", "rotate backup", "seal recovery create")
	cmdutil.Suggest(cmd, "keyring consul", "rotate gossip", "consul keyring")
	cmdutil.Suggest(cmd, "token", "rotate join-secret", "credential revoke")
	cmdutil.Suggest(cmd, "password", "ctl user passwd")
	return cmd
}

// fetchRotation reports on the rotation of the CA named in args, or of the cluster CA if args is empty.
func fetchRotation(ctx context.Context, t *cmdutil.Target, args []string, q api.RotationQuery) (pkitypes.Rotation, error) {
	if len(args) == 0 {
		return api.ClusterRotation.Call(ctx, t, q)
	}
	return api.CARotation.At(args[0]).Call(ctx, t, q)
}

// stepRotation performs one step of the rotation that fetchRotation reports on.
func stepRotation(ctx context.Context, t *cmdutil.Target, args []string, b admintypes.RotationBody) (pkitypes.Rotation, error) {
	if len(args) == 0 {
		return api.RotateClusterCA.Call(ctx, t, b)
	}
	return api.RotateCA.At(args[0]).Call(ctx, t, b)
}

const servicesRoot = "services"

func hasInternal(all []pkitypes.Info) bool {
	return slices.ContainsFunc(all, func(i pkitypes.Info) bool { return i.Mode == pkitypes.ModeInternal })
}

func newRotateStatus() *cobra.Command {
	var holders bool
	var t authorityTarget
	cmd := &cobra.Command{
		Use: "status [NAME]", Short: "Show the progress of CA rotations", Args: cobra.MaximumNArgs(1),
		Long: `Show the progress of CA rotations and any conditions that block them. By
default, the command shows the cluster CA, followed by every other CA that is
being rotated, the cluster secret, and each member's data keys. If a CA is
specified, only that CA is shown. --output json always describes a single CA,
which defaults to the cluster CA.`,
		Example: `  holdfast rotate status

  # List the certificates that have not been renewed yet.
  holdfast rotate status web --holders`,
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := fetchRotation(cmd.Context(), &t.Target, args, api.RotationQuery{Holders: holders})
			if err != nil {
				return err
			}
			if err := printRotation(cmd.OutOrStdout(), &r, args, t.output); err != nil || t.output == "json" {
				return err
			}
			if holders {
				printHolders(cmd.OutOrStdout(), &r, args)
			}
			if holders || len(args) > 0 {
				return nil
			}
			if err := printOtherRotations(cmd.Context(), &t.Target, cmd.OutOrStdout()); err != nil {
				return err
			}
			if err := printSecretStatus(cmd.Context(), &t.Target, cmd.OutOrStdout()); err != nil {
				return err
			}
			printJoinSecrets(cmd.Context(), &t.Target, cmd.OutOrStdout())
			printMemberKeys(cmd.Context(), &t.Target, cmd.OutOrStdout())
			return cmd.Context().Err()
		},
	}
	cmd.Flags().BoolVar(&holders, "holders", false, "list the certificates that --finish would invalidate, or the swarms that block the rotation")
	t.flags(cmd)
	return cmd
}

func printHolders(w io.Writer, r *pkitypes.Rotation, args []string) {
	switch {
	case len(r.Swarms) > 0 && len(args) > 0:
		fmt.Fprintln(w, args[0], swarmSteps(args[0], r.Swarms))
	case r.Phase == pkitypes.Staged:
		fmt.Fprintln(w, "only hosts that run a Holdfast program report whether they have the new ca.pem; `holdfast cert list` lists all certificate holders")
	case r.Phase == pkitypes.Idle || len(r.Below) > 0:
	case r.Unrenewed == 0:
		fmt.Fprintln(w, "every certificate of the previous CA has been renewed")
	default:
		fmt.Fprintf(w, "not renewed yet (%d):\n", r.Unrenewed)
		for _, c := range r.First {
			fmt.Fprintf(w, "  %s %s %q, requested by %s\n", c.Authority, c.Serial, c.Subject, cell(c.By))
		}
		if more := r.Unrenewed - len(r.First); more > 0 {
			fmt.Fprintf(w, "  and %d more\n", more)
		}
	}
}

// printOtherRotations prints the progress of every rotation other than that of the cluster CA.
func printOtherRotations(ctx context.Context, t *cmdutil.Target, w io.Writer) error {
	all, err := api.ListCAs.Call(ctx, t, api.None{})
	if err != nil {
		return err
	}
	names := pkitypes.Rotating(all.Authorities)
	if hasInternal(all.Authorities) {
		names = append(names, servicesRoot)
	}
	for _, name := range names {
		r, err := api.CARotation.At(name).Call(ctx, t, api.RotationQuery{})
		if err != nil {
			return err
		}
		if r.Phase == pkitypes.Idle {
			continue
		}
		fmt.Fprintln(w)
		if err := printRotation(w, &r, []string{name}, "text"); err != nil {
			return err
		}
	}
	return nil
}

const rotateCAHelp = `Rotate the cluster CA: the root and the issuers that sign the certificates of
members, admins, clients, agents and KMS plugins. If an internal or self-signed
CA is specified, that CA is rotated instead, and its subject and policy are
preserved. A rotation has three phases:

  staged     The new CAs exist, and every member trusts the new CAs. Starting
             with this phase, ca.pem contains both roots.
  applied    The new CAs issue certificates, and members have new certificates.
             The previous certificates are still accepted.
  finished   The previous certificates are rejected.

If applications hold certificates, a staged root waits for --apply, so that you
can restart the programs that read ca.pem only at startup. It is applied a week
before the current CA expires at the latest. Otherwise, the leader advances when
every reachable member has adopted the current phase, and all certificates
issued before that phase have expired. If only members hold certificates, the
rotation completes within seconds.
A member that is unavailable during the rotation catches up when it reconnects.
The staged phase also waits for Consul agents that do not trust the new CA yet.

--apply and --finish do not wait for other certificate holders. Clients that
have not renewed their certificates lose access. "holdfast cert agent" keeps
ca.pem up to date on the hosts where it runs.

ACME, EST and cfssl clients trust a local copy of the cluster's root
certificate. The public port serves the previous root until you run --finish.
Before you run --finish, configure these clients to trust the output of
"holdfast ca show root --output public".

The CA name "services" refers to the root of the internal CAs. The new services
root signs the CAs that are created or rotated afterwards. The previous root is
retired when it has no remaining intermediate CAs, or when you run --finish.

With --issuers, the root is kept, so ca.pem does not change and the staged phase
waits only for Consul agents. --issuers requires a connection to the member that
stores the root key. The root key is stored on the member that bootstrapped the
cluster or last rotated the root. With --code-file, the command instead decrypts
the copy that backups include, and any member uses that key once.`

func newRotateCA() *cobra.Command {
	var t authorityTarget
	var issuers, apply, finish, cancel bool
	var codeFile string
	cmd := &cobra.Command{
		Use: "ca [NAME]", Short: "Rotate the cluster's root and issuers, or a named CA", Args: cobra.MaximumNArgs(1),
		Long: rotateCAHelp,
		Example: `  # Rotate the cluster's root and issuers.
  holdfast rotate ca

  # Rotate a named CA, and later reject its previous certificates.
  holdfast rotate ca web
  holdfast rotate ca web --apply
  holdfast rotate ca web --finish`,
		RunE: func(cmd *cobra.Command, args []string) error {
			b := admintypes.RotationBody{Step: "stage", KeepRoot: issuers}
			given := 0
			for step, is := range map[string]bool{"apply": apply, "finish": finish, "cancel": cancel} {
				if is {
					b.Step = step
					given++
				}
			}
			if issuers && len(args) > 0 {
				return cmdutil.UsageError(errors.New("--issuers applies only to the cluster CA"))
			}
			if given > 1 || given == 1 && issuers {
				return cmdutil.UsageError(errors.New("specify only one of --issuers, --apply, --finish and --cancel"))
			}
			if cmd.Flags().Changed("code-file") {
				if !issuers {
					return cmdutil.UsageError(errors.New("--code-file requires --issuers"))
				}
				key, err := openRootKey(cmd.Context(), &t.Target, codeFile)
				if err != nil {
					return err
				}
				b.RootKey = string(key)
			}
			var before pkitypes.Rotation
			if apply || finish {
				if err := awaitAdoption(cmd.Context(), &t.Target, args, &before); err != nil {
					return err
				}
			}
			r, err := stepRotation(cmd.Context(), &t.Target, args, b)
			if err != nil {
				return err
			}
			if finish && len(before.Clients) > 0 && (before.PreviousServed || before.NewRoot) {
				fmt.Fprintf(cmd.ErrOrStderr(), "the public port no longer serves the previous root. These clients need the output of `holdfast ca show root --output public`: %s\n",
					strings.Join(before.Clients, "; "))
			}
			r.Hosts, r.HostsBehind = before.Hosts, before.HostsBehind
			settle(cmd.Context(), &t.Target, &r, args, cmd.ErrOrStderr())
			return printRotation(cmd.OutOrStdout(), &r, args, t.output)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&issuers, "issuers", false, "rotate only the intermediate CAs and keep the root CA")
	f.StringVar(&codeFile, "code-file", "", "with --issuers, a file containing the backup recovery code, which decrypts the root key")
	f.BoolVar(&apply, "apply", false, "start signing with the new keys immediately, even if some clients do not trust the new CA yet")
	f.BoolVar(&finish, "finish", false, "reject the previous certificates now, even if some are still in use")
	f.BoolVar(&cancel, "cancel", false, "cancel a staged rotation and discard its new keys")
	t.flags(cmd)
	return cmd
}

// openRootKey decrypts the root key on this host, so that no member receives the recovery code.
func openRootKey(ctx context.Context, t *cmdutil.Target, codeFile string) ([]byte, error) {
	code, err := cmdutil.ReadRecoveryCode(codeFile)
	if err != nil {
		return nil, err
	}
	sealed, err := api.SealedRootKey.Call(ctx, t, api.None{})
	if err != nil {
		return nil, err
	}
	decrypt, err := backup.RootOpener(sealed.Recovery, code)
	if err != nil {
		return nil, err
	}
	return backup.OpenRootKey(sealed.Key, decrypt)
}

// awaitAdoption waits up to settleTime for the reachable members to adopt the current phase.
// Advancing earlier would invalidate the members' certificates and the admin contexts on the
// members' hosts. The wait also gives programs on other hosts time to catch up. The last response
// is stored in last.
func awaitAdoption(ctx context.Context, t *cmdutil.Target, args []string, last *pkitypes.Rotation) error {
	waiting, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	start := time.Now()
	for range wait.NowAndEvery(waiting, 200*time.Millisecond) {
		r, err := fetchRotation(ctx, t, args, api.RotationQuery{})
		if err != nil {
			return err
		}
		if *last = r; len(r.Waiting) == 0 && (!hasLiveLaggingHost(&r) && !hasCatchingUpAgent(&r) || time.Since(start) > hostWait) {
			return nil
		}
	}
	return ctx.Err()
}

// settleTime is how long a command waits for members to catch up.
const settleTime = time.Minute

// settle waits until the leader has taken every rotation step that is currently possible. Longer
// waits are reported by printRotation.
func settle(ctx context.Context, t *cmdutil.Target, r *pkitypes.Rotation, args []string, progress io.Writer) {
	ctx, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	printed := pkitypes.Phase("-")
	for r.Phase != pkitypes.Idle && len(r.Below) == 0 && (len(r.Waiting) > 0 || r.Until == nil || !time.Now().Before(*r.Until)) {
		if r.Phase != printed {
			printed = r.Phase
			fmt.Fprintf(progress, "%s; waiting for all members to catch up\n", r.Phase)
		}
		if !wait.For(ctx, 500*time.Millisecond) {
			return
		}
		if now, err := fetchRotation(ctx, t, args, api.RotationQuery{}); err == nil {
			*r = now
		}
	}
}

func printRotation(w io.Writer, r *pkitypes.Rotation, args []string, output string) error {
	if output == "json" {
		return cmdutil.PrintJSON(w, r)
	}
	printPhase(w, r, args)
	printHosts(w, r)
	printAgents(w, r)
	printPinning(w, r)
	return nil
}

const restartAdvice = "give every host the new ca.pem, and restart the programs that read it only at startup, such as Go clients, etcd and dockerd"

func printPhase(w io.Writer, r *pkitypes.Rotation, args []string) {
	date := func(t *time.Time) string { return t.Local().Format("2006-01-02 15:04 MST") }
	what, command, subject := "the issuers", "holdfast rotate ca", "the cluster's own authority"
	if r.NewRoot {
		what = "the root and the issuers"
	}
	if len(args) > 0 {
		what, command, subject = args[0], command+" "+args[0], args[0]
	}
	switch r.Phase {
	case pkitypes.Idle:
		if r.Since == nil {
			fmt.Fprintf(w, "%s has never been rotated; to rotate it, run `%s`\n", subject, command)
			return
		}
		fmt.Fprintf(w, "%s is not being replaced; certificates of the previous CA have been rejected since %s\n", subject, date(r.Since))
		return
	case pkitypes.Staged:
		fmt.Fprintf(w, "staged since %s: new keys for %s exist, but do not sign yet\n", date(r.Since), what)
	case pkitypes.Applied:
		fmt.Fprintf(w, "applied since %s: the new keys of %s sign; certificates from the previous keys are still accepted\n", date(r.Since), what)
	}
	if len(r.Addresses) > 0 {
		fmt.Fprintf(w, "certificates from the new key contain these URLs, which members serve and any mirror must also serve: %s\n", strings.Join(r.Addresses, ", "))
	}
	if len(r.Below) > 0 {
		fmt.Fprintf(w, "clients that trust this root now need both roots: holdfast ca show %s --output ca\n", servicesRoot)
		fmt.Fprintf(w, "the previous root is retired once these CAs are rotated (holdfast rotate ca NAME): %s\n", strings.Join(r.Below, ", "))
	}
	if len(r.Waiting) > 0 {
		fmt.Fprintf(w, "waiting for these members to catch up: %s\n", strings.Join(r.Waiting, ", "))
	}
	if len(r.Silent) > 0 {
		fmt.Fprintf(w, "not waiting for these unreachable members, which catch up when they return: %s\n", strings.Join(r.Silent, ", "))
	}
	if !r.WaitsForHolders(time.Now()) {
		return
	}
	if r.WaitsForApply {
		fmt.Fprintf(w, "waits for you, because other programs hold its certificates (valid certificates at the last count: %d); otherwise, it continues on %s, shortly before the current CA expires\n",
			r.Holders, r.Until.Local().Format(time.DateOnly))
		fmt.Fprintf(w, "to continue: %s; then run %s --apply\n", restartAdvice, command)
		return
	}
	if r.AgentsUntil != nil && r.Until.Equal(*r.AgentsUntil) && time.Until(*r.Until) > nearDeadline {
		fmt.Fprintf(w, "continues once the Consul agents below trust the new CA, or when you run %s --apply\n", command)
		return
	}
	next, need, advice := "--apply", "trust the new CA", "renew the certificates, or copy the new ca.pem to every host that has the previous file"
	if r.Phase == pkitypes.Applied {
		next, need, advice = "--finish", "be accepted afterwards", "renew the certificates that `"+strings.Replace(command, " ca", " status", 1)+" --holders` lists"
	}
	fmt.Fprintf(w, "continues automatically at %s; until then, it waits for certificate holders that would not %s (valid certificates at the last count, including those already renewed: %d)\n", date(r.Until), need, r.Holders)
	if r.Imported {
		fmt.Fprintln(w, "the previous key was imported, so it may have issued other certificates that are not recorded here")
	}
	fmt.Fprintf(w, "to continue sooner: %s; then run %s %s\n", advice, command, next)
}

func newRotateGossip() *cobra.Command {
	var t authorityTarget
	var finish bool
	cmd := &cobra.Command{
		Use: "gossip", Short: "Rotate the gossip encryption key of members and agents", Args: cobra.NoArgs,
		Long: `Rotate the gossip encryption key. The command adds a new key, makes it the
primary key, and removes the previous key. Agents fetch the keys with their
certificates, so a revoked host does not receive the new key, and an agent that
is down receives it when it returns.

Until all members and agents are upgraded, the key travels by gossip. The
command then stops if a revoked host would receive the key. If agents of an
earlier release are down, the previous key is kept until you run --finish.

To print the key, run "holdfast consul keygen -cluster". For a cluster that runs
"holdfast consul agent", use "holdfast consul keyring" instead.`,
		Example: "  holdfast rotate gossip",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var answer admintypes.GossipRotation
			if err := rotateGossip(cmd.Context(), &t.Target, finish, &answer); err != nil {
				return err
			}
			var unchecked error
			if !answer.Checked {
				unchecked = checkNoRevokedHosts(cmd, &t.Target)
			}
			w := cmd.OutOrStdout()
			if t.output == "json" {
				return errors.Join(cmdutil.PrintJSON(w, answer), gossipExposure(answer), unchecked)
			}
			if err := gossipExposure(answer); err != nil {
				return err
			}
			fmt.Fprintln(w, strings.Join(describeGossip(answer), "\n"))
			if answer.Former > 0 {
				fmt.Fprintf(w, "the previous key is kept for these unreachable agents: %s\nwhen they return or are no longer needed, run: holdfast rotate gossip --finish\n", strings.Join(answer.Away, ", "))
			}
			return unchecked
		},
	}
	cmd.Flags().BoolVar(&finish, "finish", false, "complete the last rotation, even if agents are behind")
	t.flags(cmd)
	return cmd
}

// describeGossip returns the result of a rotation, followed by what the admin must check.
func describeGossip(r admintypes.GossipRotation) []string {
	lines := []string{fmt.Sprintf("%d agents use the new key", r.Agents)}
	if len(r.Behind) > 0 {
		lines = append(lines, fmt.Sprintf("these agents have not confirmed the key, and cannot gossip without it: %q", r.Behind))
	}
	if len(r.Enrolled) > 0 {
		lines = append(lines, fmt.Sprintf("these agents enrolled since a revocation and receive the key: %q (if you do not know one of them, remove it and rotate again)", r.Enrolled))
	}
	if r.ByGossip {
		lines = append(lines, "the key traveled by gossip, which any holder of the previous key can read (agents fetch it once all members and agents are upgraded)")
	}
	if !r.Checked {
		lines = append(lines, "warning: revoked hosts may have received the key, because the member that answered runs an earlier release "+
			"(to exclude them, run `holdfast rotate gossip` with only an upgraded member in --endpoints)")
	}
	return lines
}

// gossipExposure returns an error if a rotation has not excluded every revoked host.
func gossipExposure(r admintypes.GossipRotation) error {
	if len(r.Exposed) == 0 {
		return nil
	}
	return fault.New(fault.Invalid, "a revoked host may know the current gossip key").
		WithHint("the key is older than the revocation of %q; run `holdfast rotate gossip`", r.Exposed)
}

// checkNoRevokedHosts returns an error if a member or an agent has been revoked, or if that is
// unknown. A member of an earlier release sends a new gossip key to such hosts too.
func checkNoRevokedHosts(cmd *cobra.Command, t *cmdutil.Target) error {
	all, err := api.ListCAs.Call(cmd.Context(), t, api.None{})
	for _, ca := range all.Authorities {
		if role, _, _ := strings.Cut(ca.Name, "."); err != nil || role != "agent" && role != "member" {
			continue
		}
		err = eachIssued(cmd, t, ca.Name, api.IssuedSearch{}, func(page []pkitypes.IssuedInfo) error {
			for _, c := range page {
				if c.RevokedAt != nil && c.Reason != "superseded" {
					return fmt.Errorf("%q was revoked", c.Subject)
				}
			}
			return nil
		})
	}
	if err != nil {
		return cmdutil.WithHint(fmt.Errorf("the gossip keyring was changed, but revoked hosts are not known to be excluded: %v", err),
			"run `holdfast rotate gossip` with only an upgraded member in --endpoints")
	}
	return nil
}

// rotateGossip rotates the gossip key or, if finish is true, removes the previous keys. If an agent
// has just stopped, the request fails until gossip detects the failure. The request is therefore
// retried for up to settleTime.
func rotateGossip(ctx context.Context, t *cmdutil.Target, finish bool, answer *admintypes.GossipRotation) (err error) {
	waiting, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	for range wait.NowAndEvery(waiting, 500*time.Millisecond) {
		*answer, err = api.RotateGossipKey.Call(ctx, t, api.GossipStep{Finish: finish})
		if !errors.Is(err, admintypes.ErrGossipIncomplete) {
			answer.ByGossip = answer.ByGossip || !answer.Checked // earlier releases report neither
			return err
		}
	}
	return err
}
