package authority

import (
	"context"
	"fmt"
	"strings"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/caspace"
)

const actionDelta = "authority delta lists"

// deltaDirectoriesKey returns the key of the row that lists the URL directories in which the delta
// CRLs of a CA are served. The row applies to all keys of the CA.
func deltaDirectoriesKey(n *CA) []byte { return []byte(caspace.DeltaURLRows + n.baseName()) }

// deltaSavedDirectoriesKey returns the key of the row that saves the URL directories while delta
// CRLs are disabled.
func deltaSavedDirectoriesKey(n *CA) []byte { return []byte(caspace.SavedDeltaURLRows + n.baseName()) }

// addresses returns the delta CRL URLs that the issuer's full CRL must contain.
func (d deltas) addresses(ctx context.Context) (urls []string, err error) {
	_, err = d.space.Load(ctx, deltaDirectoriesKey(d.n), true, &urls)
	for i := range urls {
		urls[i] += d.n.keyedName() + pkitypes.DeltaSuffix + ".crl"
	}
	return urls, err
}

// describe adds information about the delta CRL to i.
func (d deltas) describe(ctx context.Context, i *pkitypes.Info) error {
	r, err := d.served(ctx)
	if err != nil {
		return err
	}
	if r != nil {
		i.Delta = &pkitypes.CRLInfo{Number: r.Number, ThisUpdate: r.This, NextUpdate: r.Next, Revoked: r.Count, Base: r.Base.Number}
	}
	i.DeltaURLs, err = d.addresses(ctx)
	return err
}

func deltaDirectories(s pkitypes.DeltaSettings, n *CA, stored []string) (dirs []string, err error) {
	if !s.On {
		if len(s.PKIURLs) > 0 {
			err = pkitypes.ErrBadRequest.WithHint("specify PKI URLs only when you enable delta CRLs")
		}
		return nil, err
	}
	if len(s.PKIURLs) == 0 && !s.Default && len(stored) > 0 {
		return stored, nil
	}
	for _, u := range s.PKIURLs {
		if len(u) > 1000 || strings.ContainsFunc(u, func(c rune) bool { return c > '~' || c == '?' || c == '#' }) {
			return nil, pkitypes.ErrBadRequest.WithHint("a PKI URL must have the form http://HOST:PORT[/PATH] and at most 1000 ASCII characters")
		}
		dirs = append(dirs, strings.TrimRight(u, "/")+"/crl/")
	}
	for _, u := range n.CRLURLs {
		if dir, own := memberServedDirectory(u, n.Name); own && len(s.PKIURLs) == 0 {
			dirs = append(dirs, dir)
		}
	}
	if len(dirs) == 0 {
		return nil, pkitypes.ErrBadRequest.WithHint("the full CRL must contain the URL at which delta CRLs are served (holdfast server --listen-pki); specify --pki-url http://HOST:PORT")
	}
	return dirs, checkURLs("PKI", s.PKIURLs)
}

// SetDelta changes the delta CRL settings of a CA.
func (rl *CRLs) SetDelta(ctx context.Context, who policy.Principal, name string, s pkitypes.DeltaSettings) (*CA, error) {
	ctx, err := rl.permitOn(ctx, who, policy.CAManage, name, actionDelta)
	if err != nil {
		return nil, err
	}
	n, err := rl.directory.Lookup(ctx, name)
	if err != nil {
		return nil, err
	}
	status, err := rl.o.Core.Status(ctx, rl.o.System)
	switch {
	case err != nil:
		return nil, err
	case n.builtin():
		return nil, pkitypes.ErrBadRequest.WithHint("%s is a built-in CA; delta CRLs are available only for CAs created with `holdfast ca create`", n.Name)
	case !n.certify:
		return nil, n.errNotCurrent()
	case n.Certificate() == nil:
		return nil, pkitypes.ErrAwaitingCertificate
	case status.FeatureLevel < deltaLevel:
		return nil, fault.New(fault.Conflict, "members running earlier releases cannot serve delta CRLs").WithHint("finish the upgrade first; see: holdfast upgrade")
	}
	var stored []string
	revision, err := rl.space.Load(ctx, deltaDirectoriesKey(n), false, &stored)
	if err == nil && len(stored) == 0 {
		if s.KeepOn {
			return nil, pkitypes.ErrPolicyConflict.WithHint("another admin has disabled delta CRLs; to enable them again, add --on")
		}
		_, err = rl.space.Load(ctx, deltaSavedDirectoriesKey(n), false, &stored)
	}
	if err != nil {
		return nil, err
	}
	kept, err := putJSON(deltaSavedDirectoriesKey(n), stored)
	if err != nil {
		return nil, err
	}
	dirs, err := deltaDirectories(s, n, stored)
	if err != nil {
		return nil, err
	}
	if err := rl.o.Core.RecordControl(who, actionDelta, fmt.Sprintf("%s, at %q", n.Name, dirs)); err != nil {
		return nil, err
	}
	if err := committed(rl.update(ctx, who, deltaDirectoriesKey(n), revision, dirs, kept)); err != nil {
		return nil, err
	}
	rl.tryRenewCRL(ctx, n)
	return n, nil
}
