package consulcmd

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/consulclient"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/base/wait"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/consul/agenttls"
	"holdfast.dev/holdfast/internal/consul/consulapi"
)

// How often a migration asks for its progress, and how long a step may take before the agents that
// are behind are shown.
const (
	migratePoll  = 250 * time.Millisecond
	migrateQuiet = 3 * time.Second
)

const migrateUsage = `tls migrate [flags]
       holdfast consul tls migrate status [flags]
       holdfast consul tls migrate back [flags]

Move a running cluster from plaintext to TLS, for RPC, Raft and gossip. The
stages are accept (both), prefer (TLS) and require (TLS). Run the command on a
server. It can be interrupted and repeated.`

const confirmWarning = `These keys arrived over the plaintext network, so they are only as trustworthy as
that network. Check that the list contains only your hosts. Each agent logs its
fingerprint. An approved server can read and change all data.`

func (c *consulClient) agentTLS(cmd agenttls.Command) (agenttls.Status, error) {
	if cmd.Verb == agenttls.Show {
		return callJSON[agenttls.Status](c, http.MethodGet, consulapi.AgentTLSPath, nil, nil)
	}
	return callJSON[agenttls.Status](c, http.MethodPut, consulapi.AgentTLSPath, nil, cmd)
}

// migration is one run of `consul tls migrate`.
type migration struct {
	client  *consulClient
	std     streams
	prompt  cmdutil.Prompt
	move    agenttls.Command
	yes     bool
	timeout time.Duration
}

// consulTLSMigrate moves the cluster to a stage, or shows the progress.
func consulTLSMigrate(args []string, std streams) error {
	if len(args) > 0 && args[0] == "status" {
		return showTLS("tls migrate status", args[1:], std)
	}
	m := migration{std: std, prompt: cmdutil.Prompt{In: std.in, Out: std.err}, move: agenttls.Command{Verb: agenttls.Move}, timeout: 5 * time.Minute}
	name, usage, stages := "tls migrate", migrateUsage, []string{"require", "prefer", "accept"}
	if m.move.Back = len(args) > 0 && args[0] == "back"; m.move.Back {
		args, name, stages = args[1:], "tls migrate back", []string{"off", "accept", "prefer"}
		usage = name + " [flags]\n\nReturn to an earlier stage. An agent leaves the stage require only after the\nfile " + agenttls.UnlockFile + " has been created in its data directory."
	}
	var set *flag.FlagSet
	set, m.client = clientFlags(name)
	to := set.String("to", stages[0], "the stage to reach: "+strings.Join(stages, ", "))
	set.BoolVar(&m.move.SkipAbsent, "skip-absent", false, "continue without agents that have failed or left")
	set.Func("timeout", "the `duration` to wait for the agents at each stage (default 5m)", func(text string) (err error) {
		m.timeout, err = userfile.ParseDuration(text)
		return err
	})
	if !m.move.Back {
		set.BoolVar(&m.yes, "yes", false, "approve the listed keys without asking; required without a terminal")
	}
	if err := parse(set, args, std, usage, 0, 0); err != nil {
		return err
	}
	if !slices.Contains(stages, *to) || m.move.To.UnmarshalText([]byte(*to)) != nil {
		return fmt.Errorf("-to=%s: expected one of %s", *to, strings.Join(stages, ", "))
	}
	if m.move.To == agenttls.Require {
		m.move.To = agenttls.Complete
	}
	if err := m.checkApprover(); err != nil {
		return err
	}
	return m.run()
}

// checkApprover refuses to begin a migration whose keys cannot be approved. The agents submit their
// keys only in the first stage, so the question itself would come after a change.
func (m *migration) checkApprover() error {
	if m.move.Back || m.yes || m.prompt.OnTerminal() {
		return nil
	}

	status, err := m.client.agentTLS(agenttls.Command{Verb: agenttls.Show})
	if err != nil || status.Stage != agenttls.Off {
		return err
	}
	return cmdutil.WithHint(cmdutil.ErrNoTerminal, "run the command on a terminal to compare the agents' keys, or add -yes to approve them all")
}

func (m *migration) run() error {
	var stage agenttls.Stage
	var shown string
	since, started := time.Now(), false
	for {
		status, err := m.client.agentTLS(m.move)
		if started && consulclient.StatusOf(err) >= http.StatusInternalServerError && time.Since(since) < m.timeout {
			wait.For(context.Background(), migrateQuiet) // the cluster may be electing a leader
			continue
		}
		if err != nil {
			return err
		}
		if m.move.Back && status.Stage < m.move.To || !m.move.Back && status.Stage > m.move.To {
			fmt.Fprintf(m.std.out, "Nothing to do: the cluster is at the stage %s.\n", status.Stage)
			return nil
		}
		if !started || status.Stage != stage {
			stage, since, started, shown = status.Stage, time.Now(), true, ""
			fmt.Fprintf(m.std.out, "==> %s: %s\n", stage, describeStage(stage))
		}
		if status.Settled && stage == m.move.To {
			m.finish(status)
			return nil
		}
		approved, err := m.confirm(status, time.Since(since) > migrateQuiet)
		if err != nil {
			return err
		}
		if approved {
			since = time.Now()
		}
		if text := behind(status); text != shown && time.Since(since) > min(migrateQuiet, m.timeout) {
			shown = text
			fmt.Fprint(m.std.out, text)
		}
		if !status.Settled && time.Since(since) > m.timeout {
			return cmdutil.WithHint(fmt.Errorf("some agents did not reach the stage %s within %s", stage, m.timeout), behindHint(status))
		}
		wait.For(context.Background(), migratePoll)
	}
}

func describeStage(s agenttls.Stage) string {
	return map[agenttls.Stage]string{
		agenttls.Off:      "only the configuration files apply",
		agenttls.Enroll:   "agents have their own keys, and send plaintext",
		agenttls.Accept:   "agents accept both TLS and plaintext, and send plaintext",
		agenttls.Prefer:   "agents send only TLS, and still accept plaintext",
		agenttls.Require:  "agents reject plaintext",
		agenttls.Complete: "the agents have confirmed that they reject plaintext",
	}[s]
}

func behind(status agenttls.Status) (text string) {
	for _, h := range status.Hosts {
		if !h.Behind {
			continue
		}
		if h.Status != "alive" && !h.Server {
			h.Problem += "; -skip-absent continues without this agent"
		}
		text += fmt.Sprintf("Waiting for %s (%s): %s\n", h.Node, h.Status, h.Problem)
	}
	return text
}

// behindHint returns the remedies for the agents that are behind.
func behindHint(status agenttls.Status) string {
	var steps []string
	for _, h := range status.Hosts {
		step := "resolve the problem that is listed for " + h.Node
		switch {
		case !h.Behind:
			continue
		case h.Status != "alive":
			step = "start the agents that are down (-skip-absent continues without such client agents)"
		case h.Problem == agenttls.PinnedProblem:
			step = "restart the agents whose configuration requires TLS without auto_encrypt.tls, and with -insecure-allow-plaintext if other hosts can reach them"
		case strings.Contains(h.Problem, agenttls.UnlockFile):
			step = "run `touch DATA_DIR/" + agenttls.UnlockFile + "` on the agents that wait for that file"
		case strings.Contains(h.Problem, agenttls.ResetFile):
			step = "run `touch DATA_DIR/" + agenttls.ResetFile + "` on the agents that do not confirm the current CAs, and restart them with the configuration of a new host (docs/cluster/consul-tls.md)"
		case strings.Contains(h.Problem, "has not submitted"), strings.Contains(h.Problem, "has not reported"):
			step = "check that the agents that have not reported are upgraded and reach the servers' RPC port"
		}
		if !slices.Contains(steps, step) {
			steps = append(steps, step)
		}
	}
	return strings.Join(append(steps, "then repeat the command"), "; ")
}

// confirm asks the operator to approve the keys that hold up the migration. Unless late is set, it
// first waits for the keys of all agents, so that the operator sees one list.
func (m *migration) confirm(status agenttls.Status, late bool) (approved bool, err error) {
	var list []agenttls.HostStatus
	needed := false
	for _, h := range status.Hosts {
		switch {
		case h.Revoked:
		case h.Behind && h.Pending != nil && (h.Key == "" || h.Pending.Server):
			list, needed = append(list, h), true
		case h.ApprovedBy == "token" && status.Stage == agenttls.Enroll: // approval ends the dependence on that token
			h.Pending = nil
			list = append(list, h)
		case h.Behind && h.Key == "" && !late:
			return false, nil
		}
	}
	if !needed || m.move.Back {
		return false, nil
	}
	w := cmdutil.NewTable(m.std.out)
	w.Printf("Node\tAddress\tType\tFingerprint\tOrigin\n")
	for i, h := range list {
		origin := "has a token with node:write"
		if p := h.Pending; p != nil {
			list[i].Key, h.Server, origin = p.Key, p.Server, "sent from "+p.From
		}
		w.Printf("%s\t%s\t%s\t%s\t%s\n", h.Node, h.Address, agentType(h.Server), list[i].Key, origin)
	}
	if err := w.Flush(); err != nil {
		return false, err
	}
	fmt.Fprintln(m.std.out, confirmWarning)
	if !m.yes {
		if m.prompt.Confirm(context.Background(), fmt.Sprintf("Approve these %d keys?", len(list))) != nil {
			return false, cmdutil.WithHint(errors.New("the keys were not approved"),
				"exclude an unknown host with `holdfast consul tls host revoke NODE`, and repeat the command; -yes approves the list without asking")
		}
	}
	for _, h := range list {
		if _, err := m.client.agentTLS(agenttls.Command{Verb: agenttls.Approve, Node: h.Node, Key: h.Key}); err != nil {
			return false, fmt.Errorf("approving %s: %w", h.Node, err)
		}
	}
	return true, nil
}

func agentType(server bool) string {
	if server {
		return "server"
	}
	return "client"
}

func (m *migration) finish(status agenttls.Status) {
	reached := 0
	for _, h := range status.Hosts {
		if h.Problem != "" {
			fmt.Fprintf(m.std.out, "Left behind: %s (%s): %s\n", h.Node, h.Status, h.Problem)
		} else if h.Status == "alive" {
			reached++
		}
	}
	fmt.Fprintf(m.std.out, "%d live agents have reached the stage %s.\n", reached, status.Stage)
	if status.Stage == agenttls.Complete {
		fmt.Fprintln(m.std.out, "They keep it across restarts. A new host needs encrypt, ca_file and\nauto_encrypt.tls; see docs/cluster/consul-tls.md.")
		fmt.Fprintln(m.std.out, "`holdfast consul keyring -list` shows the value for encrypt.")
	}
}

// showTLS prints the stage and the agents.
func showTLS(name string, args []string, std streams) error {
	set, c := clientFlags(name)
	format := set.String("format", "pretty", "output format: pretty or json")
	if err := parse(set, args, std, name+" [flags]", 0, 0); err != nil {
		return err
	}
	if *format != "pretty" && *format != "json" {
		return fmt.Errorf("-format=%s: expected pretty or json", *format)
	}
	status, err := c.agentTLS(agenttls.Command{Verb: agenttls.Show})
	if err != nil {
		return err
	}
	if *format == "json" {
		return cmdutil.PrintJSON(std.out, status)
	}
	if status.Files {
		fmt.Fprintln(std.out, "The servers use certificate files, and issue certificates to client agents.")
	} else {
		fmt.Fprintf(std.out, "Stage: %s (%s)\n", status.Stage, describeStage(status.Stage))
	}
	w := cmdutil.NewTable(std.out)
	w.Printf("Node\tStatus\tType\tStage\tFingerprint\tApproved by\tToken\tProblem\n")
	for _, h := range status.Hosts {
		stage, problem := h.Stage.String(), h.Problem
		if status.Files {
			stage = "-"
		}
		if h.Revoked {
			problem = "it was revoked"
		}
		if p := h.Pending; p != nil {
			problem = fmt.Sprintf("the %s key %s from %s waits for approval", agentType(p.Server), p.Key, p.From)
		}
		w.Printf("%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", h.Node, h.Status, agentType(h.Server), stage, cmp.Or(h.Key, "-"), cmp.Or(h.ApprovedBy, "-"), cmp.Or(h.Token, "-"), cmp.Or(problem, "-"))
	}
	if err := w.Flush(); err != nil {
		return err
	}
	for _, h := range status.Hosts {
		if h.Behind && status.Stage == agenttls.Complete {
			fmt.Fprintf(std.out, "WARNING: %s is not at the cluster's stage: %s\n", h.Node, h.Problem)
		}
	}
	return nil
}

// revokedText reports a revocation, and the access that the node's host keeps.
func revokedText(status agenttls.Status) string {
	text := "Revoked the node. Its host still knows the gossip key and its ACL tokens; if the\nhost was compromised, rotate the gossip key and delete those tokens."
	if len(status.Hosts) > 0 {
		text = "Each host still knows the gossip key and its ACL tokens; rotate the gossip key,\nand delete the tokens that still exist."
	}
	if !status.Files && status.Stage < agenttls.Complete {
		text += "\nThe host can still use plaintext until `holdfast consul tls migrate` finishes."
	}
	return text
}

// consulTLSHost manages the certificates that the servers have issued to agents.
func consulTLSHost(args []string, std streams) error {
	// ask returns a command that sends one request. Its arguments are a node and a fingerprint.
	ask := func(name, verb string, arguments []string, done func(agenttls.Status) error) func([]string, streams) error {
		return func(args []string, std streams) error {
			set, c := clientFlags("tls host " + name)
			usage := strings.Join(append([]string{"tls host", name, "[flags]"}, arguments...), " ")
			if err := parse(set, args, std, usage, len(arguments), len(arguments)); err != nil {
				return err
			}
			status, err := c.agentTLS(agenttls.Command{Verb: verb, Node: set.Arg(0), Key: strings.ToLower(set.Arg(1))})
			if err != nil {
				return err
			}
			return done(status)
		}
	}
	say := func(text string) func(agenttls.Status) error {
		return func(agenttls.Status) error {
			_, err := fmt.Fprintln(std.out, text)
			return err
		}
	}
	roots := func(status agenttls.Status) error {
		if status.Roots == "" {
			return cmdutil.WithHint(errors.New("no server issues certificates"), "run `holdfast consul tls migrate`, or set auto_encrypt.allow_tls on the servers")
		}
		_, err := io.WriteString(std.out, status.Roots)
		return err
	}
	return runGroup("tls host", args, std, []consulCommand{
		{"approve", "approve an agent's key: NODE FINGERPRINT", ask("approve", agenttls.Approve, []string{"NODE", "FINGERPRINT"}, say("Approved the key."))},
		{"list", "list the agents and their keys", func(args []string, std streams) error { return showTLS("tls host list", args, std) }},
		{"revoke", "revoke an agent's key and certificates: NODE", revokeHost},
		{"roots", "print the CA certificates of the servers", ask("roots", agenttls.Show, nil, roots)},
	})
}
