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

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// NewRotate returns the command `holdfast rotate`.
func NewRotate() *cobra.Command {
	var t authorityTarget
	var all bool
	plan := rotationPlan{t: &t.Target}
	cmd := &cobra.Command{
		Use: "rotate", Short: "Rotate CAs, the cluster secret and other keys without downtime",
		Long: `Replace the secrets on which the cluster stands, while it works.

--all --dry-run shows what it would do. It includes the keys for API servers (alone: holdfast kms rotate), and with --code-out those of backups.
Docker swarms and external authorities need you: it names each with its next step.`,
		Args: cobra.NoArgs,
		Example: `  # Rotate everything, once a year or after a member was compromised.
  holdfast rotate --all --dry-run
  holdfast rotate --all

  # Rotate one CA, and check the progress.
  holdfast rotate ca web
  holdfast rotate status web`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !all && (plan.dryRun || plan.codeOut != "" || plan.yes) {
				return cmdutil.UsageError(errors.New("--yes, --dry-run and --code-out need --all"))
			}
			if !all {
				return cmd.Help()
			}
			return plan.run(cmd, t.output)
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "begin to replace every authority and key that can be replaced")
	cmd.Flags().BoolVar(&plan.dryRun, "dry-run", false, "show what --all would do, and change nothing")
	cmd.Flags().StringVar(&plan.codeOut, "code-out", "", "with --all: replace the keys of backups too, and write their recovery code to this new `FILE`")
	cmdutil.AddYesFlag(cmd, &plan.yes)
	t.flags(cmd)
	cmd.AddCommand(newRotateCA(), newRotateSecret(), newRotateGossip(), newRotateBackup(), newRotateStatus())
	return cmd
}

// pathRotation is the path for the authority that the arguments name, or for the cluster's own.
func pathRotation(args []string) string {
	if len(args) == 0 {
		return "ca/rotation"
	}
	return cmdutil.AuthorityPath(args[0], "/rotation")
}

const (
	servicesRoot = "services"
	withHolders  = "?holders=true"
)

func hasInternal(all []pkitypes.Info) bool {
	return slices.ContainsFunc(all, func(i pkitypes.Info) bool { return i.Mode == pkitypes.ModeInternal })
}

func newRotateStatus() *cobra.Command {
	var holders bool
	var t authorityTarget
	cmd := &cobra.Command{
		Use: "status [NAME]", Short: "Show how far authorities are replaced, and what that waits for", Args: cobra.MaximumNArgs(1),
		Long: `Show how far the cluster's own authority is replaced and what that waits for, and then the same of each other one that is being replaced; or of
the authority NAME alone. --output json has one: the cluster's own, or NAME.`,
		Example: `  holdfast rotate status

  # List the certificates that have not been renewed yet.
  holdfast rotate status web --holders`,
		RunE: func(cmd *cobra.Command, args []string) error {
			var r pkitypes.Rotation
			path := pathRotation(args)
			if holders {
				path += withHolders
			}
			if err := cmdutil.Call(cmd.Context(), &t.Target, path, nil, &r); err != nil {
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
			if err := printOthers(cmd.Context(), &t.Target, cmd.OutOrStdout()); err != nil {
				return err
			}
			return printSecretStatus(cmd.Context(), &t.Target, cmd.OutOrStdout())
		},
	}
	cmd.Flags().BoolVar(&holders, "holders", false, "name the certificates that --finish would cut off, or the swarms that have to leave first")
	t.flags(cmd)
	return cmd
}

func printHolders(w io.Writer, r *pkitypes.Rotation, args []string) {
	switch {
	case len(r.Swarms) > 0 && len(args) > 0:
		fmt.Fprintln(w, args[0], swarmSteps(args[0], r.Swarms))
	case r.Phase == pkitypes.Staged:
		fmt.Fprintln(w, "only hosts that run a Holdfast program report whether they have the new ca.pem; `holdfast ca certs` lists who holds certificates")
	case r.Phase == pkitypes.Idle || len(r.Below) > 0:
	case r.Unrenewed == 0:
		fmt.Fprintln(w, "every certificate of the former one has been renewed")
	default:
		fmt.Fprintf(w, "not renewed yet (%d):\n", r.Unrenewed)
		for _, c := range r.First {
			fmt.Fprintf(w, "  %s %s %q, asked for by %s\n", c.Authority, c.Serial, c.Subject, cell(c.By))
		}
		if more := r.Unrenewed - len(r.First); more > 0 {
			fmt.Fprintf(w, "  and %d more\n", more)
		}
	}
}

// printOthers says how far the authorities are that are being replaced beside the cluster's own.
func printOthers(ctx context.Context, t *cmdutil.Target, w io.Writer) error {
	var all struct {
		Authorities []pkitypes.Info `json:"authorities"`
	}
	if err := cmdutil.Call(ctx, t, "ca/authorities", nil, &all); err != nil {
		return err
	}
	names := beingReplaced(all.Authorities)
	if hasInternal(all.Authorities) {
		names = append(names, servicesRoot)
	}
	for _, name := range names {
		var r pkitypes.Rotation
		if err := cmdutil.Call(ctx, t, pathRotation([]string{name}), nil, &r); err != nil {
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

// beingReplaced returns the names of those that have a next or a former one beside them, but for the cluster's own.
func beingReplaced(all []pkitypes.Info) (names []string) {
	for _, i := range all {
		if name, _, other := strings.Cut(i.Name, "."); other && i.Mode != pkitypes.ModeRole {
			names = append(names, name)
		}
	}
	return names
}

func newRotateCA() *cobra.Command {
	var t authorityTarget
	var issuers, apply, finish, cancel bool
	cmd := &cobra.Command{
		Use: "ca [NAME]", Short: "Replace the cluster's own root and issuers, or the authority NAME", Args: cobra.MaximumNArgs(1),
		Long: `Replace the root and the issuers of the certificates of members, admins, clients, agents and KMS plugins; or the authority NAME, internal
or self-signed, with the same subject and policy.

  staged    the new ones exist, and every member accepts their certificates. ca.pem has both roots from now on
  applied   the new ones sign, and members have new certificates. The former certificates are still accepted
  over      the former ones are refused

The leader takes each step by itself once it cuts nobody off: every member that answers has adopted the one before, and the certificates that
others got before it have ended. So on a cluster whose certificates are its own, all of it takes seconds. --apply and --finish do not wait
for the certificates of others: renew those first, or their holders are cut off; "holdfast cert agent" keeps ca.pem up to date on its hosts. A
member that is off meanwhile finds back by itself.

ACME, EST and cfssl clients have the cluster's root in a file. The public port serves them the previous root until --finish, so give them
the output of "holdfast ca show root --output public" first.

NAME "services" is the root above the internal authorities. The new one certifies those that are made or replaced from then on, and the former
one goes when none is left below it, or with --finish.

With --issuers the root stays, so clients need no new ca.pem, and the first wait is none. Only the member that has the root's key can do that:
the one that has founded the cluster, or has replaced the root last.`,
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
				return cmdutil.UsageError(errors.New("--issuers is for the cluster's own authority"))
			}
			if given > 1 || given == 1 && issuers {
				return cmdutil.UsageError(errors.New("give one of --issuers, --apply, --finish and --cancel"))
			}
			var before, r pkitypes.Rotation
			if apply || finish {
				if err := awaitAdoption(cmd.Context(), &t.Target, pathRotation(args), &before); err != nil {
					return err
				}
			}
			if err := cmdutil.Call(cmd.Context(), &t.Target, pathRotation(args), b, &r); err != nil {
				return err
			}
			if finish && len(before.Clients) > 0 && (before.PreviousServed || before.NewRoot) {
				fmt.Fprintf(cmd.ErrOrStderr(), "the public port no longer serves the previous root. These clients need the output of `holdfast ca show root --output public`: %s\n",
					strings.Join(before.Clients, "; "))
			}
			r.Hosts, r.HostsBehind = before.Hosts, before.HostsBehind
			settle(cmd.Context(), &t.Target, &r, pathRotation(args), cmd.ErrOrStderr())
			return printRotation(cmd.OutOrStdout(), &r, args, t.output)
		},
	}
	f := cmd.Flags()
	f.BoolVar(&issuers, "issuers", false, "keep the root, replace only the issuers below it")
	f.BoolVar(&apply, "apply", false, "have the new ones sign now, although others hold certificates from before")
	f.BoolVar(&finish, "finish", false, "refuse the former certificates now, although others hold some")
	f.BoolVar(&cancel, "cancel", false, "forget new ones that do not sign yet")
	t.flags(cmd)
	return cmd
}

// awaitAdoption waits until the members that answer have adopted the current phase, for settleTime
// at most. A step before that cuts off their certificates and the admin contexts on their hosts. It
// also gives programs on hosts time to follow, and leaves the last answer in last.
func awaitAdoption(ctx context.Context, t *cmdutil.Target, path string, last *pkitypes.Rotation) error {
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	begun, late := time.Now(), time.After(settleTime)
	for {
		var r pkitypes.Rotation
		if err := cmdutil.Call(ctx, t, path, nil, &r); err != nil {
			return err
		}
		if *last = r; len(r.Waiting) == 0 && (!hostsRun(&r) || time.Since(begun) > hostWait) {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-late:
			return nil
		case <-tick.C:
		}
	}
}

// settleTime is how long a command waits for members to follow.
const settleTime = time.Minute

// settle waits until the leader has taken the steps that it can take now. What it waits for longer is printed by printRotation.
func settle(ctx context.Context, t *cmdutil.Target, r *pkitypes.Rotation, path string, progress io.Writer) {
	tick := time.NewTicker(500 * time.Millisecond)
	defer tick.Stop()
	ctx, cancel := context.WithTimeout(ctx, settleTime)
	defer cancel()
	said := pkitypes.Phase("-")
	for r.Phase != pkitypes.Idle && len(r.Below) == 0 && (len(r.Waiting) > 0 || r.Until == nil || !time.Now().Before(*r.Until)) {
		if r.Phase != said {
			said = r.Phase
			fmt.Fprintf(progress, "%s; waiting until everybody follows\n", r.Phase)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		var now pkitypes.Rotation
		if err := cmdutil.Call(ctx, t, path, nil, &now); err == nil {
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
	printPinning(w, r)
	return nil
}

func printPhase(w io.Writer, r *pkitypes.Rotation, args []string) {
	date := func(t *time.Time) string { return t.Local().Format("2006-01-02 15:04") }
	what, command, whole := "the issuers", "holdfast rotate ca", "the cluster's own authority"
	if r.NewRoot {
		what = "the root and the issuers"
	}
	if len(args) > 0 {
		what, command, whole = args[0], command+" "+args[0], args[0]
	}
	switch r.Phase {
	case pkitypes.Idle:
		if r.Since == nil {
			fmt.Fprintf(w, "%s has never been replaced; do it with `%s`\n", whole, command)
			return
		}
		fmt.Fprintf(w, "%s is not being replaced; nothing of the former one is accepted since %s\n", whole, date(r.Since))
		return
	case pkitypes.Staged:
		fmt.Fprintf(w, "staged since %s: new keys for %s, which sign nothing yet\n", date(r.Since), what)
	case pkitypes.Applied:
		fmt.Fprintf(w, "applied since %s: the new keys of %s sign; certificates of the former ones are still accepted\n", date(r.Since), what)
	}
	if len(r.Addresses) > 0 {
		fmt.Fprintf(w, "certificates of the new key name these addresses; members serve them, and a mirror has to as well: %s\n", strings.Join(r.Addresses, ", "))
	}
	if len(r.Below) > 0 {
		fmt.Fprintf(w, "whoever trusts this root needs both now: holdfast ca show %s --output ca\n", servicesRoot)
		fmt.Fprintf(w, "the former one goes when these are replaced (holdfast rotate ca NAME): %s\n", strings.Join(r.Below, ", "))
	}
	if len(r.Waiting) > 0 {
		fmt.Fprintf(w, "waits for these members to follow: %s\n", strings.Join(r.Waiting, ", "))
	}
	if len(r.Silent) > 0 {
		fmt.Fprintf(w, "not waited for, since they do not answer; they follow when they are back: %s\n", strings.Join(r.Silent, ", "))
	}
	if r.Until == nil || time.Now().After(*r.Until) {
		return
	}
	next, need, advice := "--apply", "know the new one", "renew them, or copy the new ca.pem to whoever has the former"
	if r.Phase == pkitypes.Applied {
		next, need, advice = "--finish", "work afterwards", "renew those that `"+strings.Replace(command, " ca", " status", 1)+" --holders` names"
	}
	fmt.Fprintf(w, "goes on by itself at %s, and waits until then for certificates in other hands that would not %s (there are %d)\n", date(r.Until), need, r.Holders)
	if r.Imported {
		fmt.Fprintln(w, "the key that is replaced was imported: there may be more, which are on no record here")
	}
	fmt.Fprintf(w, "sooner: %s; then %s %s\n", advice, command, next)
}

func newRotateGossip() *cobra.Command {
	var t authorityTarget
	var finish bool
	cmd := &cobra.Command{
		Use: "gossip", Short: "Replace the key of the gossip between members and agents", Args: cobra.NoArgs,
		Long: `Give every agent a new gossip key, and have all use it. The former key is removed, unless agents are away, which know no other one: it is kept for
them until --finish.

Agents keep the new key over restarts, also if their configuration names the former one. An agent that was away when the former key was removed, and
new agents, need the present one: "holdfast consul keygen -cluster". For a cluster of "holdfast consul agent": "holdfast consul keyring".`,
		Example: "  holdfast rotate gossip",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var answer admintypes.GossipRotation
			if err := rotateGossip(cmd.Context(), &t.Target, finish, &answer); err != nil {
				return err
			}
			w := cmd.OutOrStdout()
			if t.output == "json" {
				return cmdutil.PrintJSON(w, answer)
			}
			fmt.Fprintf(w, "%d agents use the new key\n", answer.Agents)
			if answer.Former > 0 {
				fmt.Fprintf(w, "the former key is kept for agents that do not answer: %s\nonce they are back, or are not needed: holdfast rotate gossip --finish\n", strings.Join(answer.Away, ", "))
			}
			return nil
		},
	}
	cmd.Flags().BoolVar(&finish, "finish", false, "make no new key, but remove the former ones")
	t.flags(cmd)
	return cmd
}

// rotateGossip rotates the gossip key, or with finish removes the previous keys. An agent that has
// just stopped fails the request until gossip notices, so it is repeated for settleTime at most.
func rotateGossip(ctx context.Context, t *cmdutil.Target, finish bool, answer *admintypes.GossipRotation) error {
	tick := time.NewTicker(500 * time.Millisecond)
	defer tick.Stop()
	late := time.After(settleTime)
	for {
		err := cmdutil.Call(ctx, t, "gossip-key", map[string]bool{"finish": finish}, answer)
		if !errors.Is(err, admintypes.ErrGossipIncomplete) {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-late:
			return err
		case <-tick.C:
		}
	}
}
