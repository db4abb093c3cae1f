package pkicmd

import (
	"strings"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

func newCertShow() *cobra.Command {
	var t authorityTarget
	cmd := &cobra.Command{
		Use: "show CA SERIAL", Short: "Show an issued certificate and its status", Args: cobra.ExactArgs(2),
		Long: `Show the cluster's record of a certificate. To find its CA and serial number,
use "holdfast cert list". --output json includes the certificate itself.`,
		Example: "  holdfast cert show web 5f0c1e9a7b3d2c41",
		RunE: func(cmd *cobra.Command, args []string) error {
			c, err := api.ShowCertificate.At(args[0], args[1]).Call(cmd.Context(), &t.Target, api.None{})
			if err != nil {
				return err
			}
			if t.output == "json" {
				return cmdutil.PrintJSON(cmd.OutOrStdout(), c.IssuedInfo)
			}
			w := cmdutil.NewTable(cmd.OutOrStdout())
			w.Printf("CA\t%s\nserial\t%s\nstatus\t%s\nsubject\t%s\n", c.Authority, c.Serial, c.Status, c.Subject)
			w.Printf("names\t%s\nprofile\t%s\nrequested by\t%s\n", cell(strings.Join(c.Names, ", ")), c.Profile, cell(c.By))
			w.Printf("valid from\t%s\nexpires\t%s\n", cmdutil.FormatTime(c.NotBefore), cmdutil.FormatTime(c.NotAfter))
			if c.RevokedAt != nil {
				w.Printf("revoked\t%s by %s (%s)\n", cmdutil.FormatTime(*c.RevokedAt), cell(c.RevokedBy), c.Reason)
			}
			return w.Flush()
		},
	}
	t.flags(cmd)
	return cmd
}
