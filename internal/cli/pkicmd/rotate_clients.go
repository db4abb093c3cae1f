package pkicmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/cli/cmdutil"
)

// This file reports which hosts and clients a rotation affects.

// hostWait is how long a rotation step waits for programs on other hosts, which poll the cluster
// every five seconds.
const hostWait = 15 * time.Second

// hasLiveLaggingHost reports whether any lagging host has checked in recently enough to be
// considered running.
func hasLiveLaggingHost(r *pkitypes.Rotation) bool {
	return slices.ContainsFunc(r.Hosts, func(h pkitypes.Host) bool { return time.Since(h.Seen) < pkitypes.CheckInInterval+time.Minute })
}

func printHosts(w io.Writer, r *pkitypes.Rotation) {
	if r.HostsBehind == 0 {
		return
	}
	fmt.Fprintf(w, "hosts that have not caught up (%d); a running certificate agent, KMS plugin or standby catches up within seconds, or at its next renewal if the CA was only extended:\n", r.HostsBehind)
	for _, h := range r.Hosts {
		fmt.Fprintf(w, "  %s %s at %s lacks %s; last report %s\n", h.Authority, cell(h.Subject), h.Address, h.Lacks, h.Seen.Local().Format("2006-01-02 15:04 MST"))
	}
	if more := r.HostsBehind - len(r.Hosts); more > 0 {
		fmt.Fprintf(w, "  and %d more\n", more)
	}
}

// rootUpdateSteps returns the instructions for updating clients that keep the cluster's root in a
// file.
func rootUpdateSteps(applied bool) string {
	const give = "give them the output of `holdfast ca show root --output public`, and then run "
	if applied {
		return give + "`holdfast rotate ca --finish`"
	}
	return give + "`holdfast rotate ca --apply` and, when hosts have renewed their certificates, `holdfast rotate ca --finish`"
}

// printPinning lists the ACME, EST and cfssl clients that still need the new root.
func printPinning(w io.Writer, r *pkitypes.Rotation) {
	if !r.WaitsForClients() {
		return
	}
	fmt.Fprintln(w, "these clients keep the cluster's root in a file, and the public port serves them the previous root until --finish:")
	for _, c := range r.Clients {
		fmt.Fprintf(w, "  %s\n", c)
	}
	if len(r.Clients) == 0 {
		fmt.Fprintln(w, "  none are currently configured")
	}
	fmt.Fprintln(w, rootUpdateSteps(r.Phase != pkitypes.Staged))
}

// planPinning adds a manual step for the clients to which an admin must distribute the new root.
func (p *rotationPlan) planPinning(r *pkitypes.Rotation) {
	if len(r.Clients) > 0 {
		p.addManualStep("the root in client files", strings.Join(r.Clients, "; ")+" keep the previous root for now: "+rootUpdateSteps(r.Phase == pkitypes.Applied), nil)
	}
}

// planShared adds a manual step for each secret that every member can read but only its holder can
// replace.
func (p *rotationPlan) planShared(ctx context.Context) {
	found, err := cmdutil.ListCredentials(ctx, p.t, pkitypes.CredentialQuery{Shared: true})
	if err != nil {
		p.addManualStep("cfssl and ACME keys", "could not be listed and were not rotated; see `holdfast ca grants`", nil)
	}
	for _, c := range found.Credentials {
		if c.Kind == pkitypes.KindJoinSecret {
			p.addManualStep("join secret", "is known to every member: "+rotateJoinStep, nil)
			continue
		}
		what, create := "ACME account key", "a new key (`holdfast ca acme "+c.Authority+" --new-key`)"
		if c.Kind == "cfssl-key" {
			what, create = "cfssl key of "+cell(c.Subject), "a new cfssl grant with the same limits (`holdfast ca grants "+c.Authority+"` shows them)"
		}
		p.addManualStep(what, fmt.Sprintf("is known to every member: give its holder %s, and then run `holdfast credential revoke %s`", create, c.ID), nil)
	}
}
