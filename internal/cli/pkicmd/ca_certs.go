package pkicmd

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// certSearch holds the flags that filter certificates.
type certSearch struct{ within, name, by, status string }

func (s *certSearch) query() (api.IssuedSearch, error) {
	query := api.IssuedSearch{Name: s.name, By: s.by}
	if !slices.Contains([]string{"", "valid", "expired", "revoked"}, s.status) {
		return query, cmdutil.UsageError(fmt.Errorf("--status %q: expected valid, expired or revoked", s.status))
	}
	within, err := parseTTL("--expiring", s.within)
	if within > 0 {
		query.Within = within.String()
	}
	return query, err
}

func newCACerts() *cobra.Command {
	var t authorityTarget
	var s certSearch
	var connected bool
	cmd := &cobra.Command{
		Use: "list [CA]", Short: "List issued certificates", Args: cobra.MaximumNArgs(1),
		Long: `List the certificates issued by the specified CA, ordered by serial number. If
no CA is specified, the certificates of all CAs are listed. --output json
includes the full certificates.

--output openssl-index prints an "openssl ca" database (index.txt) for use with
"openssl ca -status" and "openssl ocsp -index". If a subject has more than one
certificate, for example after a renewal, the OpenSSL commands also require an
index.txt.attr file that contains the line "unique_subject = no".`,
		Example: `  holdfast cert list web

  # List valid certificates that expire within 30 days, even if renewed.
  holdfast cert list --expiring 30d

  # Search by common name, host, IP address, email address or URI.
  holdfast cert list --name db.example.com

  # Search by requester or grant ID.
  holdfast cert list web --by ci

  # List the certificates that are connected to a member now.
  holdfast cert list --connected`,
		RunE: func(cmd *cobra.Command, args []string) error {
			query, err := s.query()
			if err != nil {
				return err
			}
			if len(args) == 0 && t.output == "openssl-index" {
				return cmdutil.UsageError(errors.New("--output openssl-index requires the name of a CA"))
			}
			names := args
			if t.output != "openssl-index" { // an OpenSSL index covers a single CA key
				if names, err = authoritiesToSearch(cmd, &t.Target, args); err != nil {
					return err
				}
			}
			query.PEM = t.output == "json"
			var live *admintypes.Connected
			if connected {
				if live, err = fetchConnections(cmd, &t.Target); err != nil {
					return err
				}
				if len(args) == 0 {
					names = slices.Sorted(maps.Keys(live.Certificates))
				}
			}
			out := newCertPrinter(cmd.OutOrStdout(), t.output, len(args) == 0, connected)
			for _, name := range names {
				each := func(page []pkitypes.IssuedInfo) error {
					page = slices.DeleteFunc(page, func(c pkitypes.IssuedInfo) bool { return s.status != "" && c.Status != s.status })
					if connected {
						page = filterConnected(page, live.Certificates[name])
					}
					return out.print(name, page)
				}
				if err := eachIssued(cmd, &t.Target, name, query, each); err != nil {
					return err
				}
			}
			return out.flush()
		},
	}
	f := cmd.Flags()
	f.StringVar(&s.within, "expiring", "", "list only valid certificates that expire within this time, such as 30d")
	f.StringVar(&s.name, "name", "", "list only certificates with this common name, host name, IP address, email address or URI")
	f.StringVar(&s.by, "by", "", "list only certificates requested by this admin, client or grant holder")
	f.StringVar(&s.status, "status", "", "list only certificates with this status: valid, expired or revoked")
	f.BoolVar(&connected, "connected", false, "list only certificates with open connections to members, and show the connections")
	t.flags(cmd, "text", "json", "openssl-index")
	return cmd
}

// fetchConnections returns the open connections of all members. A warning is printed for each
// member that did not report its connections.
func fetchConnections(cmd *cobra.Command, t *cmdutil.Target) (*admintypes.Connected, error) {
	live, err := api.ListConnections.Call(cmd.Context(), t, api.None{})
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(live.Missing)) {
		fmt.Fprintf(cmd.ErrOrStderr(), "warning: cannot list the connections of member %q: %s\n", name, live.Missing[name])
	}
	return &live, nil
}

// filterConnected returns the certificates in page that have open connections, with Connections
// filled in.
func filterConnected(page []pkitypes.IssuedInfo, bySerial map[string][]pkitypes.Connections) (used []pkitypes.IssuedInfo) {
	for _, c := range page {
		if c.Connections = bySerial[c.Serial]; c.Connections != nil {
			used = append(used, c)
		}
	}
	return used
}

// authoritiesToSearch returns the names of the CAs to search: the CA named in args and its other
// generations, or all CAs if args is empty.
func authoritiesToSearch(cmd *cobra.Command, t *cmdutil.Target, args []string) (names []string, err error) {
	all, err := api.ListCAs.Call(cmd.Context(), t, api.None{})
	if err != nil {
		return nil, err
	}
	add := func(name string) {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	for _, i := range all.Authorities {
		if len(args) == 0 || i.Name == args[0] || strings.HasPrefix(i.Name, args[0]+".") {
			add(i.Name)
			for previous := range i.Generation {
				add(fmt.Sprint(i.Name, ".", previous))
			}
		}
	}
	if len(names) == 0 && len(args) > 0 {
		return args, nil // let the cluster report the unknown name
	}
	return names, nil
}

// eachIssued calls do for each page of the certificates of a CA.
func eachIssued(cmd *cobra.Command, t *cmdutil.Target, name string, query api.IssuedSearch, do func([]pkitypes.IssuedInfo) error) (err error) {
	for {
		var page pkitypes.IssuedPage
		if query == (api.IssuedSearch{IssuedQuery: query.IssuedQuery}) { // earlier releases have no search
			page, err = api.ListIssued.At(name).Call(cmd.Context(), t, query.IssuedQuery)
		} else {
			page, err = api.SearchIssued.At(name).Call(cmd.Context(), t, query)
		}
		if err != nil {
			return err
		}
		if err := do(page.Certificates); err != nil || page.Next == "" {
			return err
		}
		query.From = page.Next
	}
}

// certPrinter prints certificates as they arrive, so that memory use does not grow with their
// number.
type certPrinter struct {
	w      io.Writer
	table  *cmdutil.Table
	output string
	showCA bool // whether to print the name of each certificate's CA
	count  int  // JSON array elements printed, or table rows buffered
}

// tableLines is the number of table rows that are buffered for alignment before they are flushed.
const tableLines = 500

func newCertPrinter(w io.Writer, output string, names, connections bool) *certPrinter {
	p := &certPrinter{w: w, table: cmdutil.NewTable(w), output: output, showCA: names}
	if output == "text" {
		if names {
			p.table.Printf("CA\t")
		}
		p.table.Printf("SERIAL\tSTATUS\tPROFILE\tSUBJECT\tNAMES\tEXPIRES")
		if connections {
			p.table.Printf("\tCONNECTIONS")
		}
		p.table.Row()
	}
	return p
}

func (p *certPrinter) print(name string, page []pkitypes.IssuedInfo) error {
	switch p.output {
	case "openssl-index":
		return printIndex(p.w, page)
	case "json":
		for _, c := range page {
			if p.showCA {
				c.Authority = name
			}
			if err := p.element(c); err != nil {
				return err
			}
		}
		return nil
	}
	if !p.showCA {
		name = ""
	}
	printIssued(p.table, name, page)
	if p.count += len(page); p.count < tableLines {
		return nil
	}
	p.count = 0
	return p.table.Flush()
}

// element prints one element of a JSON array, formatted as PrintJSON would format it.
func (p *certPrinter) element(c pkitypes.IssuedInfo) error {
	var b bytes.Buffer
	enc := cmdutil.JSONLines(&b)
	enc.SetIndent("  ", "  ")
	if err := enc.Encode(c); err != nil {
		return err
	}
	before := ",\n  "
	if p.count++; p.count == 1 {
		before = "[\n  "
	}
	_, err := fmt.Fprintf(p.w, "%s%s", before, bytes.TrimSpace(b.Bytes()))
	return err
}

func (p *certPrinter) flush() error {
	if p.output != "json" {
		return p.table.Flush()
	}
	if p.count == 0 {
		return cmdutil.PrintJSON(p.w, []pkitypes.IssuedInfo{})
	}
	_, err := io.WriteString(p.w, "\n]\n")
	return err
}

// printIssued prints one table row per certificate. The first cell is ca, unless ca is empty.
func printIssued(w *cmdutil.Table, ca string, list []pkitypes.IssuedInfo) {
	for _, c := range list {
		status := c.Status
		if c.RevokedAt != nil {
			status += " " + c.RevokedAt.UTC().Format("2006-01-02") + " " + c.Reason
		}
		if ca != "" {
			w.Printf("%s\t", ca)
		}
		w.Printf("%s\t%s\t%s\t%s\t%s\t%s", c.Serial, status, c.Profile, c.Subject, strings.Join(c.Names, ","), c.NotAfter.UTC().Format("2006-01-02"))
		var connections []string
		for _, l := range c.Connections {
			connections = append(connections, fmt.Sprintf("%d from %s to %s (%s)", l.Count, l.From, l.Member, l.Port))
		}
		if len(connections) > 0 {
			w.Printf("\t%s", strings.Join(connections, ", "))
		}
		w.Row()
	}
}

// printIndex prints certificates in the index.txt format of `openssl ca`: status, expiry,
// revocation, serial number, file name and subject.
func printIndex(w io.Writer, list []pkitypes.IssuedInfo) error {
	for _, c := range list {
		flag, revoked := "V", ""
		switch {
		case c.RevokedAt != nil:
			flag, revoked = "R", opensslTime(*c.RevokedAt)
			if c.Reason != "unspecified" {
				revoked += "," + c.Reason
			}
		case c.Status == "expired":
			flag = "E"
		}
		serial := strings.ToUpper(c.Serial)
		if len(serial)%2 == 1 {
			serial = "0" + serial
		}
		line := strings.NewReplacer(`\/`, "/", `\+`, "+", `\\`, `\`).Replace(c.Subject)
		if _, err := fmt.Fprintf(w, "%s\t%s\t%s\t%s\tunknown\t%s\n", flag, opensslTime(c.NotAfter), revoked, serial, line); err != nil {
			return err
		}
	}
	return nil
}

// opensslTime formats t as an ASN.1 UTCTime, or as a GeneralizedTime for 2050 and later.
func opensslTime(t time.Time) string {
	if t = t.UTC(); t.Year() < 2050 {
		return t.Format("060102150405Z")
	}
	return t.Format("20060102150405Z")
}
