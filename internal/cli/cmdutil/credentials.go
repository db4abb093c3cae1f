package cmdutil

import (
	"context"
	"fmt"
	"io"
	"strings"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
)

// ListCredentials reads all pages of a query.
func ListCredentials(ctx context.Context, t *Target, query pkitypes.CredentialQuery) (pkitypes.CredentialPage, error) {
	all := []pkitypes.Credential{}
	for {
		page, err := api.ListCredentials.Call(ctx, t, query)
		if err != nil {
			return pkitypes.CredentialPage{}, err
		}
		if all = append(all, page.Credentials...); page.Next == "" {
			page.Credentials = all
			return page, nil
		}
		query.From = page.Next
	}
}

// AddedBy states who added an export target. by is empty if that is unknown.
func AddedBy(by string) string {
	if by == "" {
		return "no record of who added it"
	}
	return "added by " + Printable(by)
}

// PrintExportTargets prints the export targets in list with the commands that remove them, after the removal of
// an identity that has or may have added them.
func PrintExportTargets(w io.Writer, list []pkitypes.Credential) {
	heading := "\nData can still leave the cluster through these credentials:\n"
	for _, c := range list {
		if c.Removal != "" {
			fmt.Fprintf(w, "%s  %s  %s (%s)\n    to remove it, %s\n", heading, Printable(c.ID), Printable(c.Subject), AddedBy(c.By), Printable(c.Removal))
			heading = ""
		}
	}
}

// HostExportTargets names the credentials that only a member itself can list.
const HostExportTargets = "key slots and audit destinations"

// NoteUnlisted prints that a list lacks what the given members would have reported.
func NoteUnlisted(w io.Writer, what string, members []string) {
	if len(members) > 0 {
		fmt.Fprintf(w, "note: the %s of these members are unknown, because they are unreachable or run an earlier release: %s\n", what, Printable(strings.Join(members, ", ")))
	}
}
