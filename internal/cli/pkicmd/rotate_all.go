package pkicmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/consul/gossipkeys"
)

// The possible outcomes for a secret in `holdfast rotate --all`.
const (
	outcomePlanned    = "planned"
	outcomeReplaced   = "replaced"
	outcomeStarted    = "begun"
	outcomeInProgress = "under-way"
	outcomeManual     = "your-turn"
	outcomeUnused     = "unused"
	outcomeFailed     = "failed"
)

// rotationItem describes the rotation of one of the cluster's secrets.
type rotationItem struct {
	What    string `json:"what"`
	Outcome string `json:"outcome"`
	Text    string `json:"text"`

	do func(context.Context) (outcome, text string, err error) // nil if there is nothing to run
}

// rotationPlan holds the flags and the planned steps of `holdfast rotate --all`.
type rotationPlan struct {
	t         *cmdutil.Target
	dryRun    bool
	keepRoots bool
	codeOut   string
	confirm   string // the file with a printed recovery code
	yes       bool
	code      *cmdutil.CodeChange // rotates the backup keys
	items     []rotationItem
}

// run starts every rotation that can run automatically and prints the manual steps for the rest. A
// failed rotation does not stop the others.
func (p *rotationPlan) run(cmd *cobra.Command, output string) error {
	if err := cmdutil.RequireDurable(cmd, "code-out", p.t.Throwaway(cmd)); err != nil {
		return err
	}
	var err error
	p.code = cmdutil.NewCodeChange(cmd, p.t, api.BackupKeys, p.yes || p.dryRun)
	if p.codeOut == cmdutil.Stdout {
		p.code.AsJSON, p.codeOut = false, "standard output"
		if cmdutil.IsRelay(cmdutil.DivertReport(cmd)) && !p.dryRun {
			return cmdutil.WithHint(errors.New("a recovery code that goes to a pipe or a terminal must be confirmed before the other keys are rotated; nothing was changed"),
				"save a code with `holdfast rotate backup --code-out - > FILE`. Then repeat this command with `--confirm - < FILE` instead of --code-out (with `kubectl exec`, add -i)")
		}
	} else {
		if p.code.File, err = cmdutil.CreateFile(p.codeOut, 0o600); errors.Is(err, cmdutil.ErrFileExists) {
			return fmt.Errorf("--code-out %s exists; choose another file, and keep this one for older backups", p.codeOut)
		} else if err != nil {
			return err
		}
		defer p.code.File.Discard()
		p.code.FileName = p.codeOut
	}
	ctx, w := cmd.Context(), cmd.OutOrStdout()
	if err := p.plan(ctx); err != nil {
		return err
	}
	if p.confirm != "" { // a wrong file must stop all rotations
		_, changed, text, err := confirmBackupCode(cmd, p.code, p.confirm)
		if err != nil {
			return err
		}
		item := rotationItem{What: backupKeys, Outcome: outcomeReplaced, Text: text}
		if !changed {
			item.Outcome, item.Text = outcomeManual, text+". Unless that code is new, run `holdfast rotate backup`"
		}
		p.items = slices.Insert(p.items, 0, item)
	}
	failed := 0
	for k := range p.items {
		i := &p.items[k]
		if i.do != nil && !p.dryRun {
			i.perform(ctx)
		}
		if i.Outcome == outcomeFailed {
			failed++
		}
		if output != "json" && i.Outcome != outcomeUnused {
			fmt.Fprintf(w, "%-24s %s\n", cmdutil.Printable(i.What), cmdutil.Printable(i.Text))
		}
	}
	switch {
	case output == "json":
		err = cmdutil.PrintJSON(w, map[string]any{"secrets": p.items})
	case p.dryRun:
		fmt.Fprintln(w, "\nNothing was changed; omit --dry-run to start the rotation")
	default:
		fmt.Fprintln(w, "\nCA rotations that do not wait for you continue as certificates expire; see: holdfast rotate status [NAME]")
	}
	if failed > 0 {
		return fmt.Errorf("%d of the rotations failed", failed)
	}
	return err
}

// perform runs the item's rotation, unless the command was interrupted.
func (i *rotationItem) perform(ctx context.Context) {
	if ctx.Err() != nil {
		i.set("", "", cmdutil.ErrInterrupted)
		return
	}
	outcome, text, err := i.do(ctx)
	if i.set(outcome, text, err); errors.Is(err, context.Canceled) || err != nil && errors.Is(err, context.Cause(ctx)) {
		i.Text = "INTERRUPTED: the cluster may have started the rotation; see holdfast rotate status"
	}
}

func (i *rotationItem) set(outcome, text string, err error) {
	switch {
	case errors.Is(err, pkitypes.ErrRotating), errors.Is(err, pkitypes.ErrSecretRotating):
		outcome, text = outcomeInProgress, "is already being rotated"
	case err != nil:
		outcome, text = outcomeFailed, "NOT ROTATED: "+err.Error()
		if hint := cmdutil.HintOf(err); hint != "" {
			text += " (" + hint + ")"
		}
	}
	i.Outcome, i.Text = outcome, text
}

// addStep adds a step that the command performs.
func (p *rotationPlan) addStep(what, text string, do func(context.Context) (string, string, error)) {
	p.items = append(p.items, rotationItem{what, outcomePlanned, text, do})
}

// addManualStep adds a step that the command does not perform, because it needs manual action or
// because err prevents it.
func (p *rotationPlan) addManualStep(what, text string, err error) {
	i := rotationItem{What: what}
	i.set(outcomeManual, text, err)
	p.items = append(p.items, i)
}

// plan builds the list of steps without changing anything.
func (p *rotationPlan) plan(ctx context.Context) error {
	all, err := api.ListCAs.Call(ctx, p.t, api.None{})
	if err != nil {
		return p.explainMode(ctx, err)
	}
	if p.keepRoots {
		all.Authorities = nil
	}
	p.planExportTargets(ctx)
	if err := p.planBackups(ctx); err != nil { // first, so that the previous recovery code opens no backup with a new key
		return err
	}
	p.addStep("the cluster secret", "would be rotated", p.secret) // before the keys that it encrypts
	if hasInternal(all.Authorities) {                             // before the CAs that it signs
		p.addStep("the services root", "would be rotated, unless CAs remain under a previous root", p.stage(servicesRoot))
	}
	for _, i := range all.Authorities {
		switch what := "authority " + i.Name; {
		case i.Mode == pkitypes.ModeRole || i.Ended != nil || strings.Contains(i.Name, "."):
		case i.Mode == pkitypes.ModeExternal:
			p.addManualStep(what, "is signed by your CA: run `holdfast ca create NEW --mode external --csr-out FILE`, sign the CSR, run `holdfast ca accept NEW`, reissue the certificates from NEW, and run `holdfast ca disable "+i.Name+"`", nil)
		default:
			p.planAuthority(ctx, what, i.Name)
		}
	}
	p.addStep("keys for API servers", "a new key would be used; previous keys would still decrypt", func(ctx context.Context) (string, string, error) {
		_, err := api.RotateKMSKey.Call(ctx, p.t, api.Empty{})
		return outcomeReplaced, "a new key is in use; previous keys still decrypt", err
	})
	p.addStep("gossip key", "would be rotated if this member uses gossip", p.gossip)
	p.planShared(ctx)
	p.planMembers(ctx)
	if p.keepRoots {
		p.addStep("the cluster's issuers", "would be rotated under the same root, if this member has the root key", p.issuers)
		return nil
	}
	p.planAuthority(ctx, "the cluster's own CA") // last, because this command's certificate may be rejected seconds later
	return nil
}

// explainMode replaces err, the failure to list the CAs, if the cause is that the process at the
// endpoint has no CA. No credentials would make the command succeed there.
func (p *rotationPlan) explainMode(ctx context.Context, err error) error {
	what := "this admin socket belongs to `holdfast etcd`, a Consul agent or a standby"
	if !errors.Is(err, admintypes.ErrSealOnly) {
		if fault.From(err).Kind == fault.Unavailable {
			return err
		}
		status, statusErr := api.Status.Call(ctx, p.t, api.None{})
		if statusErr != nil {
			return err
		}
		switch config.Mode(status.Mode) {
		case config.ModeEtcd:
			what = "this cluster runs `holdfast etcd`"
		case config.ModeConsul:
			what = "this cluster runs `holdfast consul agent`"
		default:
			return err
		}
	}
	return cmdutil.WithHint(errors.New("--all requires a member of `holdfast server`, but "+what),
		"to rotate the data keys, run `holdfast rotate data-keys` on each host, with --endpoints unix://PATH for the process's --admin-socket, or with --data-dir DIR while the process is stopped")
}

func (p *rotationPlan) planAuthority(ctx context.Context, what string, args ...string) {
	r, err := fetchRotation(ctx, p.t, args, api.RotationQuery{})
	p.planAgents(&r)
	if p.planPinning(&r); err == nil && r.Phase != pkitypes.Idle {
		err = inProgress(&r, args)
	}
	if err == nil && len(args) > 0 {
		r, err = fetchRotation(ctx, p.t, args, api.RotationQuery{Holders: true})
	}
	switch {
	case err != nil:
		p.addManualStep(what, "", err)
	case len(r.Swarms) > 0:
		p.addManualStep(what, swarmSteps(args[0], r.Swarms), nil)
	default:
		p.addStep(what, "would be staged: the new key is trusted immediately. If other programs hold certificates, it signs after you restart them with the new ca.pem and run --apply", p.stage(args...))
	}
}

// errKeepsRoot is not ErrRotating, because the rotation in progress does not replace the exposed root.
var errKeepsRoot = errors.New("the issuers are being renewed under the current root, so a new root cannot be staged yet")

// inProgress returns the error for a CA whose rotation r prevents a new rotation. Only an admin
// may finish r, because that rejects the holders that have not renewed.
func inProgress(r *pkitypes.Rotation, args []string) error {
	if len(args) > 0 || r.NewRoot {
		return pkitypes.ErrRotating
	}
	apply := ""
	if r.Phase == pkitypes.Staged {
		apply = "run `holdfast rotate ca --apply`, and "
	}
	return cmdutil.WithHint(errKeepsRoot, apply+"renew the certificates in `holdfast rotate status --holders`. "+
		"Then run `holdfast rotate ca --finish`, which rejects those that were not renewed, and `holdfast rotate ca`")
}

func swarmSteps(name string, swarms []string) string {
	return fmt.Sprintf("is the CA of the swarm %s: on a manager, run `holdfast swarm leave %s`, `holdfast rotate ca %[2]s` and `holdfast swarm move %[2]s --url URL`", strings.Join(swarms, ", "), name)
}

const backupKeys = "keys of backups"

// planBackups plans to rotate the backup keys only if --code-out is set, because all later backups
// would be unusable if the new recovery code were not saved. planBackups returns an error if the
// admin does not confirm the new code.
func (p *rotationPlan) planBackups(ctx context.Context) error {
	s, statusErr := api.BackupStatus.Call(ctx, p.t, api.None{})
	if s.Schedule != nil && strings.HasPrefix(s.Schedule.To, "s3:") {
		p.addManualStep("backup destination", "has an access key that every member knows: create a new key at the provider, run `holdfast backup schedule` with it, and delete the previous key", nil)
	}
	if p.codeOut != "" {
		switch err := p.code.Prepare(ctx); {
		case errors.Is(err, cmdutil.ErrDeclined):
			return err
		case err != nil:
			p.addManualStep(backupKeys, "", err)
			return nil
		}
		p.addStep(backupKeys, "would be rotated, with a new recovery code in "+p.codeOut, func(ctx context.Context) (string, string, error) {
			return outcomeReplaced, "were rotated, with a new recovery code in " + p.codeOut + ": " + recoveryCodeAdvice, p.code.Apply(ctx)
		})
		return nil
	}
	if p.confirm != "" {
		return nil
	}
	if s.Recovery.Pending != "" && s.Recovery.Pending != s.Recovery.Code && !p.dryRun {
		return cmdutil.WithHint(errors.New("a printed recovery code is not confirmed, so the previous code would open the new keys; nothing was changed"),
			"repeat this command with `--confirm - < FILE` and the saved code")
	}
	if statusErr != nil || s.Recovery.Code != "" || s.Schedule != nil {
		p.addManualStep(backupKeys, "need a new recovery code, which you must save: run `holdfast rotate backup`, or add --code-out FILE", statusErr)
	}
	return nil
}

func (p *rotationPlan) stage(args ...string) func(context.Context) (string, string, error) {
	return func(ctx context.Context) (string, string, error) {
		r, err := stepRotation(ctx, p.t, args, admintypes.RotationBody{Step: "stage"})
		if errors.Is(err, pkitypes.ErrRotating) && len(args) == 0 { // a renewal of the issuers may have begun since the plan
			if r, err = fetchRotation(ctx, p.t, nil, api.RotationQuery{}); err == nil {
				err = inProgress(&r, nil)
			}
		}
		if r.WaitsForApply {
			return outcomeStarted, fmt.Sprintf("started, and waits for you: %s; then run `%s --apply`", restartAdvice, strings.Join(append([]string{"holdfast rotate ca"}, args...), " ")), err
		}
		return outcomeStarted, "started", err
	}
}

func (p *rotationPlan) issuers(ctx context.Context) (outcome, text string, err error) {
	_, err = stepRotation(ctx, p.t, nil, admintypes.RotationBody{Step: "stage", KeepRoot: true})
	if errors.Is(err, pkitypes.ErrNoRootKey) {
		return outcomeManual, "need the root key: run `holdfast rotate ca --issuers` on the member that has it. If no member has it, run `holdfast rotate ca --issuers --code-file FILE` with the backup recovery code from before this rotation, and keep that code", nil
	}
	return outcomeStarted, "started", err
}

func (p *rotationPlan) secret(ctx context.Context) (outcome, text string, err error) {
	var s admintypes.SecretRotation
	if s, err = api.RotateSecret.Call(ctx, p.t, api.Empty{}); err == nil {
		err = settleSecret(ctx, p.t, &s)
	}
	if !s.Done {
		return outcomeStarted, "started; the leader's log shows what the rotation is waiting for", err
	}
	return outcomeReplaced, "was rotated", err
}

func (p *rotationPlan) gossip(ctx context.Context) (outcome, text string, err error) {
	var g admintypes.GossipRotation
	err = rotateGossip(ctx, p.t, false, &g)
	if errors.Is(err, gossipkeys.ErrNoGossip) {
		return outcomeUnused, "this member does not use gossip", nil
	}
	if err == nil {
		err = gossipExposure(g)
	}
	text = strings.Join(describeGossip(g), "; ") + "; to exclude a removed member, run `holdfast rotate gossip` again after the rotation of the cluster CA has finished"
	outcome = outcomeReplaced
	if g.Former > 0 {
		outcome, text = outcomeStarted, text+"; the previous key is kept for "+strings.Join(g.Away, ", ")+" until you run `holdfast rotate gossip --finish`"
	}
	if !g.Checked {
		outcome = outcomeManual
	}
	return outcome, text, err
}
