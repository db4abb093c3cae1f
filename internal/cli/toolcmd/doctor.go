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
		Short: "Audit the security of etcd, Consul, Docker, Kubernetes or Holdfast",
		Long: `Audit the security configuration of an existing setup. The command reads systemd
units, manifests, Compose files, scripts, configuration files and certificates.
For each finding, the command reports the location, the impact, the suggested
fix, and the corresponding Holdfast behavior. The command does not modify or
execute any files.

Relevant input that cannot be read or resolved is reported as "not checked".
Specify all related files in a single invocation.

Exit codes: 0 All input was checked, and there are no findings. 1 There are
findings. 2 The command line is invalid, or some input was not checked.

docs/reference/doctor.md lists all findings.`,
		Example: `  holdfast doctor etcd                          # this host
  holdfast doctor etcd etcd.service etcd.conf   # these files
  holdfast doctor consul /etc/consul.d          # a directory
  holdfast doctor kubernetes --output json *.yaml
  holdfast doctor etcd --endpoints https://10.0.0.1:2379   # a running server`,
	}
	what := map[string]string{
		"etcd":       "systemd units, /etc/default/etcd, /etc/etcd and static pods",
		"consul":     "units, /etc/consul.d",
		"docker":     "docker.service, docker.socket and /etc/docker/daemon.json",
		"kubernetes": "/etc/kubernetes/manifests, /etc/kubernetes/pki, the API server's\n  EncryptionConfiguration, and the etcd configuration",
		"holdfast":   "systemd units, configuration files and the permissions of key files",
	}
	for _, system := range doctor.Systems() {
		cmd.AddCommand(newDoctorOf(system, what[system]))
	}
	return cmd
}

func newDoctorOf(system, locations string) *cobra.Command {
	var o doctor.Options
	var output string
	var etcd cmdutil.Target
	cmd := &cobra.Command{
		Use:   system + " [FILE...]",
		Short: "Check the security configuration of " + system,
		Long: fmt.Sprintf(`Check the security configuration of %s.

Without FILE, the command checks the following on this host:

  %s

Use --accept to mark findings as accepted risks. Accepted findings are still
listed, but do not affect the exit code.`, system, locations),
		Example: fmt.Sprintf("  holdfast doctor %s\n  holdfast doctor %[1]s --root /mnt/image -o json", system),
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			o.Files, o.Now = args, time.Now()
			o.Endpoints.CAFile, o.Endpoints.CertFile, o.Endpoints.KeyFile = etcd.CAFile, etcd.CertFile, etcd.KeyFile
			if o.Root != "" && len(args) > 0 {
				return cmdutil.UsageError(errors.New("--root checks an entire host and cannot be combined with files"))
			}
			if len(o.Endpoints.URLs) == 0 && o.Endpoints.CAFile+o.Endpoints.CertFile+o.Endpoints.KeyFile != "" {
				return cmdutil.UsageError(errors.New("--cacert, --client-cert and --client-key require --endpoints"))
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
			case r.UnevaluatedCount() > 0:
				return cmdutil.ExitCode(2)
			case r.OpenCount() > 0:
				return cmdutil.ExitCode(1)
			}
			return nil
		},
	}
	cmdutil.AddOutputFlag(cmd, &output)
	cmd.Flags().StringSliceVar(&o.Accept, "accept", nil, "comma-separated names of findings to accept; may be repeated")
	cmd.Flags().StringVar(&o.Root, "root", "", "path to the root file system of another host, such as a mounted disk or an image")
	if system != "holdfast" {
		cmd.Flags().StringSliceVar(&o.Endpoints.URLs, "endpoints", nil, "servers to probe for unauthenticated access; no other server is contacted")
	}
	if system == "etcd" || system == "kubernetes" {
		etcd.AddTLSFlags(cmd)
		cmd.Flags().Lookup("cacert").Usage = "CA certificate of etcd, used to connect and count unencrypted Secrets"
	}
	return cmd
}

// formatLocation formats the location of a finding as FILE or FILE:LINE.
func formatLocation(file string, line int) string {
	if line > 0 {
		return fmt.Sprintf("%s:%d", doctor.Plain(file), line)
	}
	return doctor.Plain(file)
}

func printFindings(w io.Writer, r *doctor.Report) error {
	var b strings.Builder
	if len(r.LookedAt) > 0 {
		b.WriteString("checked\n")
	}
	for _, name := range r.LookedAt {
		fmt.Fprintf(&b, "  %s\n", doctor.Plain(name))
	}
	counts, accepted := map[doctor.Severity]int{}, []string{}
	for _, f := range r.Findings {
		if f.Accepted {
			accepted = append(accepted, fmt.Sprintf("  %s  %s", f.Name, formatLocation(f.File, f.Line)))
			continue
		}
		if f.IsUnevaluated() {
			continue
		}
		counts[f.Severity]++
		fmt.Fprintf(&b, "\n%s  %s  %s\n  %s\n", strings.ToUpper(string(f.Severity)), f.Name, formatLocation(f.File, f.Line), f.What)
		fmt.Fprintf(&b, "  why       %s\n  change    %s\n  holdfast  %s\n", f.Why, f.Change, f.Holdfast)
	}
	if r.UnevaluatedCount() > 0 {
		b.WriteString("\nnot checked\n")
	}
	for _, d := range r.Unreadable {
		if !d.Accepted {
			fmt.Fprintf(&b, "  %s (%s)\n", strings.TrimPrefix(formatLocation(d.File, d.Line)+": "+d.Text, ": "), d.Name)
		}
	}
	if len(accepted) > 0 {
		fmt.Fprintf(&b, "\naccepted\n%s\n", strings.Join(accepted, "\n"))
	}
	switch {
	case r.OpenCount() > 0:
		fmt.Fprintf(&b, "\nfindings: %d (%d high, %d medium, %d low). To accept a finding, use --accept NAME\n", r.OpenCount(), counts[doctor.High], counts[doctor.Medium], counts[doctor.Low])
	case len(r.Unreadable) == 0:
		b.WriteString("\nno open findings\n")
	}
	if len(r.Unreadable) > 0 {
		fmt.Fprintf(&b, "\n%d not checked (%d of them accepted): unchecked input may hide further findings\n", len(r.Unreadable), len(r.Unreadable)-r.UnevaluatedCount())
	}
	_, err := io.WriteString(w, b.String())
	return err
}
