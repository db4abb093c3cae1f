package toolcmd

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/clients/doctor"
)

// NewDoctor returns the command `holdfast doctor`.
func NewDoctor() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "doctor",
		Short: "Check the security of etcd, Consul, Docker, Kubernetes or Holdfast",
		Long: `Read units, manifests, compose files, scripts, configuration files and
certificates, and report each weakness: where it is, why it matters, the line
to change, and how Holdfast does it. Nothing is changed or run.

Whatever may decide and cannot be read or resolved is reported as not judged.
Name files that belong together in one command.

Exit codes: 0 everything was understood and nothing is open, 1 something is
open, 2 wrong usage, or something was not judged.
docs/guides/doctor.md has the table of findings.`,
		Example: `  holdfast doctor etcd                          # this host
  holdfast doctor etcd etcd.service etcd.conf   # these files
  holdfast doctor consul /etc/consul.d          # a directory
  holdfast doctor kubernetes --output json *.yaml
  holdfast doctor etcd --endpoints https://10.0.0.1:2379   # ask a server`,
	}
	what := map[string]string{
		"etcd":       "units, /etc/default/etcd, /etc/etcd, static pods",
		"consul":     "units, /etc/consul.d",
		"docker":     "docker.service, docker.socket, /etc/docker/daemon.json",
		"kubernetes": "/etc/kubernetes/manifests and pki, the EncryptionConfiguration that the API server names, etcd",
		"holdfast":   "units, configuration files, who may read the keys",
	}
	for _, system := range doctor.Systems() {
		cmd.AddCommand(newDoctorOf(system, what[system]))
	}
	return cmd
}

func newDoctorOf(system, places string) *cobra.Command {
	var o doctor.Options
	var output string
	var etcd cmdutil.Target
	cmd := &cobra.Command{
		Use:   system + " [FILE...]",
		Short: "Say what is open in " + system + ": without a file, on this host",
		Long: fmt.Sprintf(`Say what is open in %s. Without a file the command looks where this host has it: %s.

--accept takes the names of findings that are decided: they are listed, but do not count for the exit code.`, system, places),
		Example: fmt.Sprintf("  holdfast doctor %s\n  holdfast doctor %[1]s --root /mnt/image -o json", system),
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			o.Files, o.Now = args, time.Now()
			o.Endpoints.CAFile, o.Endpoints.CertFile, o.Endpoints.KeyFile = etcd.CAFile, etcd.CertFile, etcd.KeyFile
			if o.Root != "" && len(args) > 0 {
				return cmdutil.UsageError(errors.New("--root is for a whole host: leave the files out"))
			}
			if len(o.Endpoints.URLs) == 0 && o.Endpoints.CAFile+o.Endpoints.CertFile+o.Endpoints.KeyFile != "" {
				return cmdutil.UsageError(errors.New("--cacert, --cert and --key are for --endpoints"))
			}
			r, err := doctor.Examine(cmd.Context(), system, o)
			if err != nil {
				return cmdutil.UsageError(err)
			}
			if output == "json" {
				err = cmdutil.PrintJSON(cmd.OutOrStdout(), r)
			} else {
				err = printFindings(cmd.OutOrStdout(), r)
			}
			switch {
			case err != nil:
				return err
			case r.Unjudged() > 0:
				return cmdutil.ExitCode(2)
			case r.Open() > 0:
				return cmdutil.ExitCode(1)
			}
			return nil
		},
	}
	cmdutil.AddOutputFlag(cmd, &output)
	cmd.Flags().StringSliceVar(&o.Accept, "accept", nil, "names of findings that are decided, separated by commas; may be repeated")
	cmd.Flags().StringVar(&o.Root, "root", "", "directory with the files of another host, such as a mounted disk or an image")
	if system != "holdfast" {
		cmd.Flags().StringSliceVar(&o.Endpoints.URLs, "endpoints", nil, "servers to ask what they answer to strangers; none other is contacted")
	}
	if system == "etcd" || system == "kubernetes" {
		etcd.AddTLSFlags(cmd)
		cmd.Flags().Lookup("cacert").Usage = "CA of etcd, to count Secrets in plain text there"
	}
	return cmd
}

// at returns the place of a finding as text.
func at(file string, line int) string {
	if line > 0 {
		return fmt.Sprintf("%s:%d", doctor.Plain(file), line)
	}
	return doctor.Plain(file)
}

func printFindings(w io.Writer, r *doctor.Report) error {
	var b strings.Builder
	if len(r.LookedAt) > 0 {
		b.WriteString("looked at\n")
	}
	for _, name := range r.LookedAt {
		fmt.Fprintf(&b, "  %s\n", doctor.Plain(name))
	}
	counts, accepted := map[doctor.Severity]int{}, []string{}
	for _, f := range r.Findings {
		if f.Accepted {
			accepted = append(accepted, fmt.Sprintf("  %s  %s", f.Name, at(f.File, f.Line)))
			continue
		}
		if f.IsDoubt() {
			continue
		}
		counts[f.Severity]++
		fmt.Fprintf(&b, "\n%s  %s  %s\n  %s\n", strings.ToUpper(string(f.Severity)), f.Name, at(f.File, f.Line), f.What)
		fmt.Fprintf(&b, "  why       %s\n  change    %s\n  holdfast  %s\n", f.Why, f.Change, f.Holdfast)
	}
	if r.Unjudged() > 0 {
		b.WriteString("\nnot judged\n")
	}
	for _, d := range r.Unreadable {
		if !d.Accepted {
			fmt.Fprintf(&b, "  %s (%s)\n", strings.TrimPrefix(at(d.File, d.Line)+": "+d.Text, ": "), d.Name)
		}
	}
	if len(accepted) > 0 {
		fmt.Fprintf(&b, "\naccepted\n%s\n", strings.Join(accepted, "\n"))
	}
	switch {
	case r.Open() > 0:
		fmt.Fprintf(&b, "\n%d open: %d high, %d medium, %d low. What is decided can be accepted by its name: --accept NAME\n", r.Open(), counts[doctor.High], counts[doctor.Medium], counts[doctor.Low])
	case len(r.Unreadable) == 0:
		b.WriteString("\nnothing is open\n")
	}
	if len(r.Unreadable) > 0 {
		fmt.Fprintf(&b, "\n%d not judged (%d of them accepted): what was not judged may be open\n", len(r.Unreadable), len(r.Unreadable)-r.Unjudged())
	}
	_, err := io.WriteString(w, b.String())
	return err
}
