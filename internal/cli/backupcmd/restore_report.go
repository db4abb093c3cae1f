package backupcmd

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/backup/backupfile"
	"holdfast.dev/holdfast/internal/backup/backupplan"
	"holdfast.dev/holdfast/internal/backup/restore"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/pki/carryover"
	"holdfast.dev/holdfast/internal/security/pemfile"
	"holdfast.dev/holdfast/internal/server/rebuild"
)

// restoreFlags holds the flags that control what a restore carries over and how it reports the
// result.
type restoreFlags struct {
	crls   []string
	skip   bool
	drill  bool
	output string

	withoutLaterCodes bool // set by --stop-at-gap
}

func (f *restoreFlags) define(cmd *cobra.Command) {
	set := cmd.Flags()
	set.StringArrayVar(&f.crls, "crl", nil, "file containing a CRL from the previous cluster that is newer than the backup (repeatable)")
	set.BoolVar(&f.skip, "skip-later-revocations", false, "do not reapply revocations and CA rotations made after the restore point; KMS keys created after that point are always preserved")
	set.BoolVar(&f.drill, "drill", false, "rehearse: restore the data with new CA keys, as a cluster that cannot affect the original cluster")
	cmdutil.AddOutputFlag(cmd, &f.output)
}

func (f *restoreFlags) options() (*rebuild.RestoreOptions, error) {
	o := &rebuild.RestoreOptions{SkipLaterRevocations: f.skip, Drill: f.drill, WithoutLaterCodes: f.withoutLaterCodes}
	for _, name := range f.crls {
		text, err := userfile.ReadFile(name, pemfile.MaxSize)
		if err != nil {
			return nil, err
		}
		o.CRLs = append(o.CRLs, text)
	}
	return o, nil
}

// restoreReport is the output of `restore --output json`.
type restoreReport struct {
	Cluster       string    `json:"cluster"`
	FormerCluster string    `json:"formerCluster"`
	Time          time.Time `json:"time"`
	Revision      int64     `json:"revision"`
	DataDir       string    `json:"dataDir"`
	*restore.Carried
	FromCRLs     int                  `json:"revokedFromCRLs"`
	KnownUntil   time.Time            `json:"knownUntil"`
	Unreadable   []unreadableInterval `json:"unreadable"`
	Unread       []string             `json:"unreadClusters,omitempty"`
	RecoveryCode string               `json:"recoveryCode,omitempty"` // ID of the code, not the code itself
	RootKey      bool                 `json:"rootKey"`
	rebuild.Expired
	Drill       bool     `json:"drill"`
	Refusal     string   `json:"refusalWithoutDrill,omitempty"`
	WasReadOnly bool     `json:"wasReadOnly"`
	Standbys    []string `json:"formerStandbys"`
	Schedule    string   `json:"scheduleCommand,omitempty"`
}

type unreadableInterval struct {
	From       time.Time `json:"from,omitzero"`
	Until      time.Time `json:"until,omitzero"`
	Reason     string    `json:"reason"`
	Covered    bool      `json:"covered"` // a later full backup covers the interval
	Cluster    string    `json:"cluster,omitempty"`
	Superseded bool      `json:"superseded,omitempty"`
}

func newRestoreReport(c *config.Config, r *rebuild.Restored) restoreReport {
	out := restoreReport{
		Cluster: admintypes.HexID(r.Cluster), FormerCluster: admintypes.HexID(r.Info.Cluster), Time: r.Moment().UTC(), Revision: r.Revision, DataDir: c.DataDir,
		Carried: r.Carried, FromCRLs: r.FromCRLs, KnownUntil: r.RevocationsUntil.UTC(), Unreadable: []unreadableInterval{},
		RootKey: r.RootKey, Expired: r.Expired, Drill: r.Drill, WasReadOnly: r.WasReadOnly, Standbys: append([]string{}, r.Standbys...), Schedule: r.ScheduleCommand,
	}
	for _, i := range r.Unreadable {
		interval := unreadableInterval{From: i.From.UTC(), Until: i.Until.UTC(), Reason: i.Reason(), Covered: i.Covered, Superseded: i.Superseded}
		if i.Cluster != 0 {
			interval.Cluster = admintypes.HexID(i.Cluster)
		}
		out.Unreadable = append(out.Unreadable, interval)
	}
	for _, id := range r.Unread {
		out.Unread = append(out.Unread, admintypes.HexID(id))
	}
	if r.Refusal != nil {
		out.Refusal = backupplan.Reason(r.Refusal)
	}
	if r.Recovery != nil {
		out.RecoveryCode = r.Recovery.Code
	}
	return out
}

// report prints the result of a restore, and then calls printNext to print the next steps. With
// JSON output, the next steps are written to standard error.
func (f *restoreFlags) report(cmd *cobra.Command, c *config.Config, r *rebuild.Restored, printNext func(io.Writer, *config.Config) error) error {
	w := cmd.OutOrStdout()
	if f.output == "json" {
		if err := cmdutil.PrintJSON(w, newRestoreReport(c, r)); err != nil {
			return err
		}
		w = cmd.ErrOrStderr()
	} else {
		printRestored(w, c, r)
		fmt.Fprintln(w)
	}
	for _, line := range r.Expired.Describe() {
		fmt.Fprintln(w, line)
	}
	if c.Mode == config.ModeServer && !r.Drill {
		fmt.Fprintln(w, sharedKeysWarning)
	}
	if err := printNext(w, c); err != nil {
		return err
	}
	if c.Mode == config.ModeServer && r.Drill {
		fmt.Fprintf(w, "pass --context %s to the commands of the drill, so that they cannot reach another cluster\n", admintypes.HexID(r.Cluster))
		return nil
	}
	cmdutil.PrintContextSwitch(w, admintypes.HexID(r.Info.Cluster))
	return nil
}

const sharedKeysWarning = `WARNING: this cluster holds production's CA keys. Every certificate that it issues, including an admin's, is also accepted by the original cluster.
To rehearse a restore, use --drill instead.`

// printDrill prints how a drill differs from the original cluster.
func printDrill(w io.Writer, c *config.Config) {
	fmt.Fprintln(w, "\nthis cluster is a drill:")
	switch c.Mode {
	case config.ModeServer:
		fmt.Fprintln(w, "  - the CA keys in the backup were checked and then replaced, so neither cluster accepts the other's certificates")
	case config.ModeConsul:
		fmt.Fprintln(w, "  - this server ignores its join addresses, and no other agent can join it")
	case config.ModeEtcd:
		fmt.Fprintln(w, "  - give it addresses that no client of the original cluster uses")
	}
	fmt.Fprintln(w, "  - it takes no scheduled backups and does not export its audit log")
	fmt.Fprintln(w, "  - it contains the original data, including passwords, tokens and KMS keys, so delete it after the drill")
}

func printRestored(w io.Writer, c *config.Config, r *rebuild.Restored) {
	fmt.Fprintf(w, "restored cluster %s as of %s, revision %d\n", admintypes.HexID(r.Info.Cluster), r.Moment().UTC().Format(time.RFC3339), r.Revision)
	fmt.Fprintf(w, "created cluster %s in %s\n", admintypes.HexID(r.Cluster), c.DataDir)
	printTallies(w, "carried over from after the restore point:", r.Carried.Kept)
	printTallies(w, "NOT carried over because of --skip-later-revocations (repeat any that were intended):", r.Carried.Skipped)
	printTallies(w, uncertainWarning, r.Carried.Uncertain)
	if r.FromCRLs > 0 {
		fmt.Fprintf(w, "\ncertificates revoked because of --crl: %d\n", r.FromCRLs)
	}
	if r.Drill { // the steps that follow a real restore do not apply
		printUnreadable(w, c, r)
		printDrill(w, c)
		if r.Refusal != nil {
			fmt.Fprintf(w, "\nWARNING: without --drill, this restore would fail: %s\n", backupplan.Reason(r.Refusal))
		}
		return
	}
	printUndone(w, "the restore has undone these later changes (docs/cluster/restore.md)", r.Carried.Undone, false)
	printUndone(w, "the backups of related clusters conflict (docs/reference/restore.md)", r.Carried.Undone, true)
	if r.Carried.AgentTLS {
		start := "this server starts in plaintext, because the migration had not finished: set encrypt to the previous gossip key, and"
		if r.Carried.AgentTLSRequired {
			start = "this server requires TLS: start it, and"
		}
		fmt.Fprintf(w, agentTLSWarning+"\n", start)
	}
	printUnknownPeriods(w, c, r)
	printDifferences(w, c, r)
}

// printUndone prints either the conflicts in a list or its other entries.
func printUndone(w io.Writer, warning string, list []carryover.Undone, conflicts bool) {
	list = slices.DeleteFunc(slices.Clone(list), func(u carryover.Undone) bool { return u.IsConflict() != conflicts })
	if len(list) > 0 {
		fmt.Fprintf(w, "\nWARNING: %s:\n", warning)
	}
	for _, u := range list {
		fmt.Fprintf(w, "  - %s\n", u.Text)
		for _, command := range u.Commands {
			fmt.Fprintf(w, "      %s\n", command)
		}
	}
}

const uncertainWarning = `WARNING: these differences in the backups of a successor or another history were NOT carried over, so the restored access remains valid, except revoked certificates.
The backups do not prove that they were intended (docs/reference/restore.md#successors-and-other-histories). Repeat the changes that an admin has made:`

const agentTLSWarning = `
WARNING: the cluster had migrated to TLS, and backups do not contain the agents' keys (docs/cluster/consul-tls.md#restore-a-migrated-cluster):
  - %s approve the server's new key
      holdfast consul tls host list
      holdfast consul tls host approve NODE FINGERPRINT
  - the client agents do not trust that key: run "touch DATA_DIR/tls-reset" on each, and restart it with the configuration of a new host`

// namesShown is the maximum number of names of each kind in the text output. The JSON output lists
// more.
const namesShown = 5

func printTallies(w io.Writer, title string, list []carryover.Tally) {
	if len(list) > 0 {
		fmt.Fprintf(w, "\n%s\n", title)
	}
	for _, t := range list {
		names := quoteAll(t.Names[:min(len(t.Names), namesShown)])
		if t.Count > namesShown {
			names += ", …"
		}
		fmt.Fprintf(w, "  %s: %d (%s)\n", t.Text, t.Count, names)
	}
}

func quoteAll(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = strconv.Quote(name)
	}
	return strings.Join(quoted, ", ")
}

func timeOr(t time.Time, otherwise string) string {
	if t.IsZero() {
		return otherwise
	}
	return t.UTC().Format(time.RFC3339)
}

func describeInterval(i restore.Interval) string {
	text := fmt.Sprintf("from %s until %s", timeOr(i.From, "an unknown time"), timeOr(i.Until, "an unknown time"))
	if i.Superseded {
		text += ", of the superseded cluster " + admintypes.HexID(i.Cluster)
	}
	return text + ": " + i.Reason()
}

// printUnreadable prints the time ranges of the later backups that could not be read.
func printUnreadable(w io.Writer, c *config.Config, r *rebuild.Restored) {
	if len(r.Unreadable) > 0 {
		fmt.Fprintln(w, "\nthese later backups could not be read:")
	}
	for _, i := range r.Unreadable {
		effect := "WARNING: revocations and rotations from that period are unknown, so repeat them"
		switch {
		case i.Covered:
			effect = "the state from that period was carried over from a later full backup"
		case i.Superseded:
			effect = "if an admin revoked access on that cluster, repeat it"
		case c.Mode == config.ModeServer:
			effect += "; any KMS key created in that period is missing, and data encrypted with it cannot be decrypted"
		}
		fmt.Fprintf(w, "  - %s\n    %s\n", describeInterval(i), effect)
	}
	if slices.ContainsFunc(r.Unreadable, func(i restore.Interval) bool { return !i.Covered && !i.Superseded && backupfile.NeedsOtherKey(i.Cause) }) {
		fmt.Fprintln(w, "if you have the missing recovery code, do not start this member: move its data away, and restore again with one --code-file for each code")
	}
}

// printUnknownPeriods prints the time ranges from which revocations and keys could not be carried
// over.
func printUnknownPeriods(w io.Writer, c *config.Config, r *rebuild.Restored) {
	printUnreadable(w, c, r)
	switch known := timeOr(r.RevocationsUntil, "the last failover"); c.Mode {
	case config.ModeServer:
		fmt.Fprintf(w, "\nrevocations after %s are not in the backups that were read, so revoke those credentials again\n", known)
		fmt.Fprintln(w, "keys created after that time are also missing")
	case config.ModeEtcd:
		fmt.Fprintf(w, "\nusers and permissions that were removed after %s have been restored: remove them again\n", known)
	case config.ModeConsul:
		fmt.Fprintf(w, "\nACL tokens and agents that were revoked after %s have been restored: revoke them again\n", known)
	}
}

func printDifferences(w io.Writer, c *config.Config, r *rebuild.Restored) {
	fmt.Fprintln(w, "\nother effects of the restore:")
	item := func(format string, args ...any) { fmt.Fprintf(w, "  - "+format+"\n", args...) }
	if r.WasReadOnly {
		item("the previous cluster was read-only at the restore point, but this cluster accepts writes: make sure that no successor from a failover is still in use")
	}
	if c.Mode == config.ModeServer {
		item(cmdutil.TokensInvalid)
		item("Consul agents find this cluster only at the previous cluster's addresses. For each agent that `holdfast status` names, or that is newer than the restore point, " +
			"run `holdfast consul enroll NAME -out DIR` and copy the files into the agent's -identity directory")
		if !r.RootKey {
			item("the root CA key was not in the backup")
		}
	}
	if len(r.Standbys) > 0 {
		item("no standby follows this cluster; set up the previous cluster's standbys again: %s", quoteAll(r.Standbys))
	}
	if r.Recovery == nil {
		item("the cluster has no recovery code")
	} else {
		item("new backups will need the recovery code with the ID %s, created at %s", r.Recovery.Code, r.Recovery.Created.UTC().Format(time.RFC3339))
		if slices.ContainsFunc(r.Unreadable, func(i restore.Interval) bool { return !i.Covered && !i.Superseded }) {
			item("if that code was rotated during the period of the unreadable backups, rotate it again: holdfast rotate backup")
		}
	}
	if c.Cluster.Backup.To != "" {
		item("backups to cluster.backup.to resume when the member starts, unless another cluster writes there")
		return
	}
	if r.ScheduleCommand == "" {
		item("the cluster has no backup schedule")
		return
	}
	command := r.ScheduleCommand
	if c.Mode == config.ModeConsul {
		command += " --endpoints unix://PATH (a socket in addresses.http)"
	}
	item("the cluster has no backup schedule, in case this restore is a test, and `holdfast status --check` fails until you set one or run `holdfast backup schedule none`. To use the previous cluster's schedule: %s", command)
}
