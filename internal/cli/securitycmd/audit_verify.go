package securitycmd

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
	"holdfast.dev/holdfast/internal/security/audit"
)

func newAuditVerify() *cobra.Command {
	var t cmdutil.Target
	var keys string
	cmd := &cobra.Command{
		Use: "verify [FILE]...", Short: "Verify the integrity of audit logs or exported events",
		Long: `Verify that audit logs are complete and have not been tampered with.

Without FILE, each member at the given endpoints verifies its entire audit log.
The member checks that every file is authentic and is chained to the previous
file, that no sequence number is missing, and that the log ends with the last
event that the member wrote. Log rotation deletes the oldest files, so a log may
start at a number above 1.

With FILE (- for standard input), the command verifies events that members have
exported. The command checks the signature of each event, and reports gaps in
the sequence numbers and conflicting events with the same sequence number.
Events may be repeated or out of order, and unrelated lines are ignored.
Truncation at the start or end of a file cannot be detected, so compare the last
sequence number in the file with the last sequence number on the member.

The verification keys are fetched from the members. To verify offline, use
--keys with a file written by ` + "`holdfast audit keys`" + `.

The exit code is 1 if verification fails.`,
		Example: `  # Verify the audit logs of the running members.
  holdfast audit verify

  # Verify events that members have exported with --audit-to.
  holdfast audit verify --keys audit.keys /var/log/holdfast-audit.log`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return verifyLines(cmd, &t, keys, args)
			}
			if keys != "" {
				return cmdutil.UsageError(errors.New("--keys requires a FILE of exported events"))
			}
			members, missing, err := findAuditMembers(cmd.Context(), &t)
			if err != nil {
				return err
			}
			verified := []admintypes.AuditReport{}
			for _, m := range members {
				r, err := m.Client.Audit(cmd.Context(), admintypes.AuditQuery{Verify: true}, func([]byte) error { return nil })
				if err != nil {
					missing = append(missing, fmt.Errorf("%s: %w", m, err))
					continue
				}
				r.Member, r.Name, r.Key = m.Member, m.Name, m.Key
				verified = append(verified, r)
				fmt.Fprintf(cmdutil.Notes(cmd), "%s: complete, %d events, numbers %d to %d, from %s to %s\n", m, r.Events, r.First, r.Last, r.Begin.Format(time.RFC3339), r.End.Format(time.RFC3339))
			}
			result := map[string]any{"complete": len(missing) == 0, "members": verified}
			return cmp.Or(printMissing(cmd.ErrOrStderr(), missing), cmdutil.PrintIfJSON(cmd, result))
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	cmd.Flags().StringVar(&keys, "keys", "", "file containing the members' public keys, as printed by \"holdfast audit keys\" (default: fetched from the members)")
	return cmd
}

func newAuditKeys() *cobra.Command {
	var t cmdutil.Target
	cmd := &cobra.Command{
		Use: "keys", Short: "Print the public keys that verify exported audit events", Args: cobra.NoArgs,
		Long: `Print the public key of each member's audit log, with the member's ID and name.
Store the keys together with the exported events.

A new key is generated when a member is added or starts a new audit log. Append
new keys to the saved key file. The exit code is 1 if a member does not respond.`,
		Example: `  holdfast audit keys > audit.keys
  holdfast audit verify --keys audit.keys /var/log/holdfast-audit.log`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			members, missing, err := findAuditMembers(cmd.Context(), &t)
			if err != nil {
				return err
			}
			var keys []map[string]string
			var text strings.Builder
			for _, m := range members {
				keys = append(keys, map[string]string{"key": m.Key, "member": m.Member, "name": m.Name})
				fmt.Fprintf(&text, "%s %s %s\n", m.Key, m.Member, cmdutil.Printable(m.Name))
			}
			return cmp.Or(cmdutil.PrintResult(cmd, keys, "%s", &text), printMissing(cmd.ErrOrStderr(), missing))
		},
	}
	cmdutil.AddResultFlag(cmd)
	t.AddFlags(cmd)
	t.AddUserFlag(cmd)
	return cmd
}

// auditKeys holds the public keys of audit logs, indexed by Line.Record.
type auditKeys map[string]ed25519.PublicKey

func (k auditKeys) add(text string) error {
	key, err := hex.DecodeString(text)
	if err != nil || len(key) != ed25519.PublicKeySize {
		return fmt.Errorf("%.16q is not a key printed by `holdfast audit keys`", text)
	}
	k[strings.ToLower(text)[:16]] = key
	return nil
}

// readAuditKeys parses the output of `holdfast audit keys`.
func readAuditKeys(data []byte) (auditKeys, error) {
	keys := auditKeys{}
	for i, line := range strings.Split(string(data), "\n") {
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if err := keys.add(fields[0]); err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		}
	}
	if len(keys) == 0 {
		return nil, errors.New("the file contains no keys")
	}
	return keys, nil
}

// findAuditKeys reads the keys from file, or fetches them from the members if file is empty. In
// that case, newest maps each key to its member's latest sequence number.
func findAuditKeys(ctx context.Context, t *cmdutil.Target, file string) (keys auditKeys, newest map[string]uint64, err error) {
	if file != "" {
		data, err := userfile.ReadConfig(file)
		if err == nil {
			if keys, err = readAuditKeys(data); err != nil {
				err = fmt.Errorf("%s: %w", file, err)
			}
		}
		if err != nil {
			return nil, nil, fmt.Errorf("--keys: %w", err)
		}
		return keys, nil, nil
	}
	members, _, err := findAuditMembers(ctx, t) // a missing key makes verification fail later
	if err != nil {
		return nil, nil, err
	}
	keys, newest = auditKeys{}, map[string]uint64{}
	for _, m := range members {
		if err := keys.add(m.Key); err != nil {
			return nil, nil, fmt.Errorf("%s: %w", m, err)
		}
		newest[m.Key[:16]] = m.Newest
	}
	return keys, newest, nil
}

// errVerificationFailed reports that verification failed. The details have already been printed.
var errVerificationFailed = fault.New(fault.Corrupt, "the exported audit events are incomplete or invalid")

func verifyLines(cmd *cobra.Command, t *cmdutil.Target, keyFile string, files []string) error {
	if keyFile != "" {
		cmdutil.WarnUnused(cmd, "with --keys")
	}
	keys, newest, err := findAuditKeys(cmd.Context(), t, keyFile)
	if err != nil {
		return err
	}
	out, bad := cmdutil.Notes(cmd), 0
	proof := audit.Proof{Key: func(record string) ed25519.PublicKey { return keys[record] }}
	for _, name := range files {
		n, err := addLines(cmd.InOrStdin(), name, &proof, func(number int, err error) {
			if bad++; bad <= 20 {
				fmt.Fprintf(out, "%s:%d: %v\n", name, number, err)
			}
		})
		if err != nil {
			return err
		}
		if n == 0 {
			fmt.Fprintf(out, "%s is empty\n", name)
		}
	}
	if bad > 20 {
		fmt.Fprintf(out, "… and %d more lines\n", bad-20)
	}
	proven, rejected := proof.Proven(), bad
	for _, p := range proven {
		printVerification(out, p, newest)
		if !p.Complete() {
			bad++
		}
	}
	if proof.Other > 0 {
		fmt.Fprintf(out, "%d lines contain no complete audit event\n", proof.Other)
	}
	result := map[string]any{"complete": bad == 0 && len(proven) > 0, "members": verificationResults(proven), "rejectedLines": rejected, "otherLines": proof.Other}
	if err := cmdutil.PrintIfJSON(cmd, result); err != nil {
		return err
	}
	if len(proven) == 0 && bad == 0 {
		return fault.New(fault.NotFound, "the files contain no audit events").WithHint("export events with the server's --audit-to flag, or with `holdfast audit show --output json`")
	}
	if bad > 0 {
		return errVerificationFailed.WithHint("see docs/security/audit-log.md#verify-the-audit-log for the meaning of each message")
	}
	return nil
}

// addLines adds the lines of a file to proof, and returns the number of lines read.
func addLines(stdin io.Reader, name string, proof *audit.Proof, refused func(number int, err error)) (n int, err error) {
	in := stdin
	if name != "-" {
		f, err := userfile.Open(name)
		if err != nil {
			return 0, err
		}
		defer f.Close()
		in = f
	}
	lines := bufio.NewScanner(userfile.TextStream(in))
	lines.Buffer(make([]byte, 64<<10), userfile.MaxConfig)
	for lines.Scan() {
		n++
		line := lines.Bytes()

		// In UTF-16 without a mark, all events would count as lines of other programs. A run of zero
		// bytes is tolerated, because a crash or a log rotation can leave one.
		if n == 1 && len(line) >= 2 && bytes.Count(line[:2], []byte{0}) == 1 {
			refused(n, userfile.ErrZeroByte)
			continue
		}
		if len(bytes.TrimSpace(line)) > 0 {
			if err := proof.Add(line); err != nil {
				refused(n, err)
			}
		}
	}
	if err = lines.Err(); errors.Is(err, bufio.ErrTooLong) {
		err = fmt.Errorf("the line is %w: the limit is %d MiB; check that the correct file was specified", userfile.ErrTooLarge, userfile.MaxConfig>>20)
	}
	if err != nil {
		return n, fmt.Errorf("%s: line %d: %w", name, n+1, err)
	}
	return n, nil
}

// verificationResults returns the verification result for each member's audit log, for JSON output.
func verificationResults(proven []audit.Proven) []map[string]any {
	results := []map[string]any{}
	for _, p := range proven {
		missing := []map[string]uint64{}
		for _, s := range p.Missing {
			missing = append(missing, map[string]uint64{"first": s.First, "last": s.Last})
		}
		results = append(results, map[string]any{
			"member": p.Newest.Member, "name": p.Newest.Name, "complete": p.Complete(),
			"events": p.Events, "first": p.First, "last": p.Newest.Seq, "repeated": p.Repeated,
			"missing": missing, "conflicting": append([]uint64{}, p.Differ...),
		})
	}
	return results
}

func printVerification(w io.Writer, p audit.Proven, newest map[string]uint64) {
	name := fmt.Sprintf("%s (%s)", cmdutil.Printable(p.Newest.Name), cmdutil.Printable(p.Newest.Member))
	state := "complete"
	if !p.Complete() {
		state = "INCOMPLETE"
	}
	fmt.Fprintf(w, "%s: %s, %d events, numbers %d to %d", name, state, p.Events, p.First, p.Newest.Seq)
	if p.Repeated > 0 {
		fmt.Fprintf(w, ", %d lines repeated", p.Repeated)
	}
	if n, ok := newest[p.Newest.Record]; ok && n > p.Newest.Seq {
		fmt.Fprintf(w, "; the member's latest event is %d", n)
	}
	fmt.Fprintln(w)
	for i, s := range p.Missing {
		if i == 20 {
			fmt.Fprintf(w, "  … and %d more gaps\n", len(p.Missing)-i)
			break
		}
		if s.First == s.Last {
			fmt.Fprintf(w, "  missing: %d\n", s.First)
			continue
		}
		fmt.Fprintf(w, "  missing: %d to %d\n", s.First, s.Last)
	}
	for i, n := range p.Differ {
		if i == 20 {
			fmt.Fprintf(w, "  … and %d more\n", len(p.Differ)-i)
			break
		}
		fmt.Fprintf(w, "  two different events have number %d\n", n)
	}
}
