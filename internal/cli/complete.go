package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/adminclient"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/clustercmd"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/cli/consulcmd"
	"holdfast.dev/holdfast/internal/clients/doctor"
	"holdfast.dev/holdfast/internal/security/certs"
)

func newCompletion() *cobra.Command {
	plain := false
	cmd := &cobra.Command{
		Use:   "completion bash|zsh|fish|powershell",
		Short: "Print the completion script for a shell",
		Long: `Print the shell completion script for holdfast. The script completes commands,
flags (also for ctl), and the names of contexts, CAs, profiles, certificates and
members. Names are fetched from the cluster in the client context, with a
one-second timeout.

To install the script for new shells, run the command for your shell.

bash (requires the bash-completion package):
  dir=~/.local/share/bash-completion/completions
  mkdir -p "$dir"
  holdfast completion bash > "$dir/holdfast"

zsh (requires "autoload -U compinit; compinit" in ~/.zshrc):
  holdfast completion zsh > "${fpath[1]}/_holdfast"

fish:
  holdfast completion fish > ~/.config/fish/completions/holdfast.fish

PowerShell:
  holdfast completion powershell >> $PROFILE`,
		Args: cobra.ExactArgs(1), ValidArgs: []string{"bash", "zsh", "fish", "powershell"}, DisableFlagsInUseLine: true,
		Example: `  # Enable completions in the current bash session.
  source <(holdfast completion bash)

  holdfast completion fish > ~/.config/fish/completions/holdfast.fish`,
		RunE: func(cmd *cobra.Command, args []string) error {
			root, out := cmd.Root(), cmd.OutOrStdout()
			switch args[0] {
			case "bash":
				return root.GenBashCompletionV2(out, !plain)
			case "zsh":
				if plain {
					return root.GenZshCompletionNoDesc(out)
				}
				return root.GenZshCompletion(out)
			case "fish":
				return root.GenFishCompletion(out, !plain)
			case "powershell":
				if plain {
					return root.GenPowerShellCompletion(out)
				}
				return root.GenPowerShellCompletionWithDesc(out)
			}
			return cmdutil.UsageError(fmt.Errorf("unknown shell %q: expected bash, zsh, fish or powershell", args[0]))
		},
	}
	cmd.Flags().BoolVar(&plain, "no-descriptions", false, "omit the descriptions from completions")
	return cmd
}

// completer returns the candidates for the word that follows args on the command line of cmd. Each
// candidate may be followed by a tab and a description.
type completer func(ctx context.Context, cmd *cobra.Command, args []string) []string

// completionTimeout is the timeout for a completion. The timeout is short because the shell blocks
// until the completion returns.
const completionTimeout = 800 * time.Millisecond

// cobraFunc adapts f to cobra. After an error or a timeout, the returned function offers no
// completions.
func (f completer) cobraFunc() cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
		ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
		defer cancel()
		found := make(chan []string, 1)
		go func() { found <- f(ctx, cmd, args) }()
		select {
		case all := <-found:
			return slices.DeleteFunc(all, func(s string) bool { return !strings.HasPrefix(s, word) }), cobra.ShellCompDirectiveNoFileComp
		case <-ctx.Done():
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
	}
}

// firstArgOnly returns a completer that applies f only to the first argument.
func (f completer) firstArgOnly() completer {
	return func(ctx context.Context, cmd *cobra.Command, args []string) []string {
		if len(args) > 0 {
			return nil
		}
		return f(ctx, cmd, args)
	}
}

// addCompletions registers the completers for the arguments and flag values of all commands.
func addCompletions(root *cobra.Command) {
	arguments := map[string]completer{
		"context use": completer(completeContexts).firstArgOnly(), "context remove": completer(completeContexts).firstArgOnly(),
		"ca show": completer(completeAuthorities).firstArgOnly(), "ca accept": completer(completeAuthorities).firstArgOnly(), "cert issue": completer(completeAuthorities).firstArgOnly(),
		"rotate ca": completer(completeAuthorities).firstArgOnly(), "rotate status": completer(completeAuthorities).firstArgOnly(),
		"ca policy": completer(completeAuthorities).firstArgOnly(), "ca disable": completer(completeAuthorities).firstArgOnly(),
		"ca grant": completer(completeAuthorities).firstArgOnly(), "ca acme": completer(completeAuthorities).firstArgOnly(), "ca est": completer(completeAuthorities).firstArgOnly(), "ca grants": completer(completeAuthorities).firstArgOnly(),
		"ca delta": completer(completeAuthorities).firstArgOnly(),
		"ca sign":  completer(completeAuthorities).firstArgOnly(), "cert list": completer(completeAuthorities).firstArgOnly(), "ca crl": completer(completeAuthorities).firstArgOnly(),
		"cert revoke": completeSerialArgs, "cert show": completeSerialArgs, "swarm bootstrap": completer(completeAuthorities).firstArgOnly(),
		"swarm move": completer(completeAuthorities).firstArgOnly(), "swarm leave": completer(completeAuthorities).firstArgOnly(),
		"ca export":     completer(completeAuthorities).firstArgOnly(),
		"member remove": completer(completeMembers).firstArgOnly(), "member readmit": completer(completeKeptOut).firstArgOnly(),
		"consul": completer(completeConsul).firstArgOnly(),
	}
	flags := map[string]completer{"context": completeContexts, "profile": completeProfiles, "profiles": completeBuiltinProfiles, "accept": completeFindings}
	var add func(*cobra.Command)
	add = func(cmd *cobra.Command) {
		path := strings.TrimPrefix(cmd.CommandPath(), root.Name()+" ")
		switch f := arguments[path]; {
		case f != nil:
			cmd.ValidArgsFunction = f.cobraFunc()
		case path == "ctl":
			cmd.ValidArgsFunction = completeCtl
		case cmd.ValidArgs == nil && !cmd.DisableFlagParsing && cmd.Args != nil && cmd.Args(cmd, []string{"x"}) != nil:
			cmd.ValidArgsFunction = cobra.NoFileCompletions // the command takes no arguments
		}
		cmd.Flags().VisitAll(func(flag *pflag.Flag) {
			f := flags[flag.Name]
			if path == "cert revoke" && flag.Name == "name" {
				f = completeCommonNames
			}
			if words := flagChoices(flag.Usage); f == nil && len(words) > 0 {
				f = func(context.Context, *cobra.Command, []string) []string { return words }
			}
			if f != nil {
				cmd.RegisterFlagCompletionFunc(flag.Name, f.cobraFunc()) // the flag exists and has no completion function yet
			}
		})
		for _, sub := range cmd.Commands() {
			add(sub)
		}
	}
	add(root)
}

// flagChoices returns the allowed values of a flag whose usage string is a list of values, such as
// "text or json". flagChoices returns nil for any other usage string.
func flagChoices(usage string) []string {
	words := strings.Split(strings.ReplaceAll(usage, " or ", ", "), ", ")
	if len(words) < 2 || slices.ContainsFunc(words, func(w string) bool {
		return w == "" || strings.ContainsFunc(w, func(r rune) bool { return r != '-' && (r < 'a' || r > 'z') && (r < '0' || r > '9') })
	}) {
		return nil
	}
	return words
}

func completeContexts(context.Context, *cobra.Command, []string) (out []string) {
	f, err := cmdutil.VisibleContexts(cmdutil.ContextDirs())
	if err != nil {
		return nil
	}
	for _, c := range f.Contexts {
		out = append(out, c.Name+"\t"+strings.Join(c.Endpoints, ","))
	}
	return out
}

// fetchForCompletion calls a route on the cluster of the selected client context, and returns the zero
// value on failure. No request is sent if --endpoints is set, because that flag refers to a different
// cluster.
func fetchForCompletion[Req, Resp any](ctx context.Context, cmd *cobra.Command, route api.Route[Req, Resp], req Req) (resp Resp) {
	if f := cmd.Flags().Lookup("endpoints"); f != nil && f.Changed {
		return resp
	}
	name := ""
	if f := cmd.Flags().Lookup("context"); f != nil {
		name = f.Value.String()
	}
	if c, err := cmdutil.CurrentContext(name); err == nil {
		resp, _ = route.Call(ctx, adminclient.New(cmdutil.ClientOptions(c)), req) // a completion cannot report errors
	}
	return resp
}

func authorities(ctx context.Context, cmd *cobra.Command) []pkitypes.Info {
	return fetchForCompletion(ctx, cmd, api.ListCAs, api.None{}).Authorities
}

func completeAuthorities(ctx context.Context, cmd *cobra.Command, _ []string) (out []string) {
	for _, a := range authorities(ctx, cmd) {
		out = append(out, a.Name+"\t"+a.Subject)
	}
	return out
}

// completeProfiles returns the profiles of the CA that args names.
func completeProfiles(ctx context.Context, cmd *cobra.Command, args []string) []string {
	if len(args) > 0 {
		for _, a := range authorities(ctx, cmd) {
			if a.Name == args[0] {
				return a.Policy.Profiles
			}
		}
	}
	return certs.FormNames()
}

// completeMembers returns the names of the members, or the ID of a member that has no name yet.
func completeMembers(ctx context.Context, cmd *cobra.Command, _ []string) (out []string) {
	for _, m := range fetchForCompletion(ctx, cmd, api.Status, api.None{}).Members {
		out = append(out, cmp.Or(m.Name, m.ID)+"\t"+m.ID)
	}
	return out
}

func completeKeptOut(ctx context.Context, cmd *cobra.Command, _ []string) (out []string) {
	for _, k := range fetchForCompletion(ctx, cmd, api.Status, api.None{}).DeniedMembers {
		out = append(out, k.Name)
	}
	return out
}

func completeFindings(context.Context, *cobra.Command, []string) []string { return doctor.Findings() }

func completeBuiltinProfiles(context.Context, *cobra.Command, []string) []string {
	return certs.FormNames()
}

// certificates returns the first page of the certificates that a CA has issued.
func certificates(ctx context.Context, cmd *cobra.Command, name string) []pkitypes.IssuedInfo {
	return fetchForCompletion(ctx, cmd, api.ListIssued.At(name), api.IssuedQuery{}).Certificates
}

// completeSerialArgs completes the arguments CA and SERIAL: first the name of a CA, then the
// serial number of one of its valid certificates.
func completeSerialArgs(ctx context.Context, cmd *cobra.Command, args []string) (out []string) {
	switch len(args) {
	case 0:
		return completeAuthorities(ctx, cmd, args)
	case 1:
		for _, c := range certificates(ctx, cmd, args[0]) {
			if c.Status == "valid" {
				out = append(out, c.Serial+"\t"+c.Subject)
			}
		}
	}
	return out
}

func completeCommonNames(ctx context.Context, cmd *cobra.Command, args []string) (out []string) {
	if len(args) == 0 {
		return nil
	}
	for _, c := range certificates(ctx, cmd, args[0]) {
		if c.Status != "valid" {
			continue
		}
		if name := commonName(c.Subject); name != "" && !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// commonName returns the common name in a subject as `holdfast cert list` prints it, or "" if the
// subject has none.
func commonName(subject string) string {
	dn, err := certs.ParseDN(subject)
	if err != nil {
		return ""
	}
	for _, f := range dn {
		if f.Name == "commonName" {
			return f.Value
		}
	}
	return ""
}

func completeConsul(context.Context, *cobra.Command, []string) []string {
	return consulcmd.Completions()
}

// completeCtl delegates completion to etcdctl. Unlike etcdctl, completeCtl also completes member
// IDs.
func completeCtl(_ *cobra.Command, args []string, word string) ([]string, cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(context.Background(), completionTimeout)
	defer cancel()
	name := ""
	switch {
	case len(args) == 1 && args[0] == "--context":
		return completer(completeContexts).cobraFunc()(nil, nil, word)
	case len(args) > 1 && args[0] == "--context":
		name, args = args[1], args[2:]
	case len(args) > 0 && strings.HasPrefix(args[0], "--context="):
		name, args = strings.TrimPrefix(args[0], "--context="), args[1:]
	}
	if at := memberArgument(args); at >= 0 && !strings.HasPrefix(word, "-") {
		return completer(func(ctx context.Context, _ *cobra.Command, _ []string) []string {
			return memberIDs(ctx, name, args[:at])
		}).cobraFunc()(nil, nil, word)
	}
	out, err := etcdctl(ctx, nil, append(append([]string{cobra.ShellCompRequestCmd}, args...), word)...)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	lines := strings.Split(strings.TrimSpace(out), "\n")
	directive := cobra.ShellCompDirectiveDefault
	if _, err := fmt.Sscanf(lines[len(lines)-1], ":%d", &directive); err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	lines = lines[:len(lines)-1]
	if len(args) == 0 && strings.HasPrefix("--context", word) && word != "" {
		lines = append(lines, "--context\tclient context (default: the current context)")
	}
	return lines, directive
}

// memberArgument returns the index in args of the etcdctl command that takes a member ID as its
// next argument, or -1 if there is no such command.
func memberArgument(args []string) int {
	n := len(args)
	switch {
	case n >= 2 && args[n-2] == "member" && slices.Contains([]string{"remove", "update", "promote"}, args[n-1]):
		return n - 2
	case n >= 1 && args[n-1] == "move-leader":
		return n - 1
	}
	return -1
}

// memberIDs returns the IDs and names of the members. flags are the etcdctl flags on the command
// line. memberIDs never authenticates as a user, because etcdctl might prompt for a password.
func memberIDs(ctx context.Context, context string, flags []string) (out []string) {
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		return strings.HasPrefix(v, "ETCDCTL_USER=") || strings.HasPrefix(v, "ETCDCTL_WRITE_OUT=")
	})
	if slices.ContainsFunc(flags, func(f string) bool { return strings.HasPrefix(f, "--user") }) {
		return nil
	}
	args := append(slices.Clone(flags), "member", "list", "--write-out=json", "--hex")
	env, err := clustercmd.CtlEnv(context, args, env)
	if err != nil {
		return nil
	}
	text, err := etcdctl(ctx, env, args...)
	if err != nil {
		return nil
	}
	var list struct {
		Members []struct {
			ID   json.RawMessage `json:"ID"`
			Name string          `json:"name"`
		} `json:"members"`
	}
	if json.Unmarshal([]byte(text), &list) != nil {
		return nil
	}
	for _, m := range list.Members {
		out = append(out, strings.Trim(string(m.ID), `"`)+"\t"+m.Name)
	}
	return out
}

// etcdctl runs this binary under the name etcdctl, without a terminal, and returns its standard
// output.
func etcdctl(ctx context.Context, env []string, args ...string) (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	cmd := exec.CommandContext(ctx, self, args...)
	cmd.Args[0], cmd.Env = "etcdctl", env
	out, err := cmd.Output()
	return string(out), err
}
