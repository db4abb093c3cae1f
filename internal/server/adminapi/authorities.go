package adminapi

import (
	"encoding/json"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/acme"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/pki/est"
	"holdfast.dev/holdfast/internal/security/certs"
)

func serveCAs(m *mux) {
	serve(m, api.ListCAs, (*call).listCAs)
	serve(m, api.CreateCA, (*call).createCA)
	serve(m, api.ShowCA, func(c *call, _ api.None) (pkitypes.Info, error) {
		return c.describe(c.Authority.Directory.Lookup(c.ctx, c.name))
	})
	serve(m, api.AcceptCA, func(c *call, b admintypes.AcceptBody) (pkitypes.Info, error) {
		chain, err := certs.ParseCertificates([]byte(b.Chain))
		if err != nil {
			return pkitypes.Info{}, pkitypes.ErrBadRequest.WithHint("invalid certificate chain: %v", err)
		}
		return c.describe(c.Authority.Lifecycle.Accept(c.ctx, c.who, c.name, chain))
	})
	serve(m, api.ConfirmCA, func(c *call, _ api.Empty) (pkitypes.Info, error) {
		return c.describe(c.Authority.Extensions.ConfirmCopies(c.ctx, c.who, c.name))
	})
	serve(m, api.SetPolicy, func(c *call, b admintypes.PolicyBody) (pkitypes.Info, error) {
		return c.describe(c.Authority.Lifecycle.ChangePolicy(authority.WithDeclared(c.ctx, b.Declared), c.who, c.name, b.Policy, b.Revision))
	})
	serve(m, api.TryPolicy, func(c *call, b admintypes.PolicyBody) (pkitypes.PolicyTrial, error) {
		return deref(c.Authority.Lifecycle.TryPolicy(c.ctx, c.name, b.Policy, b.From))
	})
	serve(m, api.SetDeltaCRL, func(c *call, b pkitypes.DeltaSettings) (pkitypes.Info, error) {
		return c.describe(c.Authority.CRLs.SetDelta(c.ctx, c.who, c.name, b))
	})
	serve(m, api.DisableCA, func(c *call, b admintypes.EndBody) (pkitypes.Info, error) {
		return c.describe(c.Authority.Lifecycle.Disable(c.ctx, c.who, c.name, b.Undo))
	})
	serve(m, api.FreshCRL, func(c *call, _ api.None) (api.Raw, error) {
		list, err := c.Authority.CRLs.GetFresh(c.ctx, c.name)
		if err == nil {
			writeCRL(c.w, c.r, list, nil, c.Log)
		}
		return nil, err
	})
	serve(m, api.OwnTrust, func(c *call, _ api.None) (pkitypes.Trust, error) {
		return deref(c.Authority.Describer.Trust(c.ctx, authority.Roles()[c.who.Role()]))
	})
	serve(m, api.SPIFFEBundle, (*call).spiffeBundle)
}

func (c *call) spiffeBundle(api.None) (json.RawMessage, error) {
	return c.Authority.Describer.SPIFFEBundle(c.ctx, c.name)
}

func (c *call) listCAs(api.None) (out api.CAList, err error) {
	out.Authorities, err = c.Authority.Describer.List(c.ctx)
	return out, err
}

// describe returns the description of n. If err is not nil, it returns err instead.
func (c *call) describe(n *authority.CA, err error) (pkitypes.Info, error) {
	if err != nil {
		return pkitypes.Info{}, err
	}
	return deref(c.Authority.Describer.Describe(c.ctx, n))
}

func (c *call) createCA(b admintypes.CreateBody) (pkitypes.Info, error) {
	r := authority.CreateRequest{
		Name: b.Name, Mode: b.Mode, KeyKind: b.Key, Life: time.Duration(b.Life), Policy: b.Policy, CRLURLs: b.CRLURLs, CRLLife: time.Duration(b.CRLLife),
		IssuerURLs: b.IssuerURLs, OCSPURLs: b.OCSPURLs, Names: b.Names, Existing: b.Existing,
	}
	var err error
	if b.Subject != "" {
		if r.Subject, err = certs.ParseDN(b.Subject); err != nil {
			return pkitypes.Info{}, err
		}
	}
	return c.describe(c.Authority.Lifecycle.Create(c.ctx, c.who, r))
}

// serveEnrollment registers the routes that configure ACME and EST.
func serveEnrollment(m *mux) {
	serve(m, api.ShowACME, (*call).acmeSettings)
	serve(m, api.SetACME, func(c *call, b admintypes.ACMEBody) (pkitypes.ACMEAnswer, error) {
		ctx := authority.WithPrevious(authority.WithDeclared(c.ctx, b.Declared), b.Previous)
		if err := c.ACME.Change(ctx, c.who, c.name, b.ACMESettings); err != nil {
			return pkitypes.ACMEAnswer{}, err
		}
		return c.acmeSettings(api.None{})
	})
	serve(m, api.CreateACMEKey, func(c *call, _ api.None) (pkitypes.ACMEKey, error) {
		return deref(c.ACME.NewExternalKey(c.ctx, c.who, c.name))
	})
	serve(m, api.ShowEST, (*call).estSettings)
	serve(m, api.SetEST, func(c *call, b admintypes.ESTBody) (admintypes.ESTAnswer, error) {
		ctx := authority.WithPrevious(authority.WithDeclared(c.ctx, b.Declared), b.Previous)
		if err := c.Authority.EST.ChangeEST(ctx, c.who, c.name, b.ESTSettings); err != nil {
			return admintypes.ESTAnswer{}, err
		}
		return c.estSettings(api.None{})
	})
}

func (c *call) acmeSettings(api.None) (pkitypes.ACMEAnswer, error) {
	now, err := c.ACME.Settings(c.ctx, c.who, c.name)
	if err != nil {
		return pkitypes.ACMEAnswer{}, err
	}
	out := pkitypes.ACMEAnswer{ACMESettings: *now, Roots: string(certs.EncodeCertificates(c.Authority.ClusterIssuers.PublicRoots()...))}
	if now.On {
		for _, member := range c.Authority.Describer.Members() {
			out.Directories = append(out.Directories, "https://"+member+acme.Prefix+c.name+"/directory")
		}
	}
	return out, nil
}

func (c *call) estSettings(api.None) (admintypes.ESTAnswer, error) {
	if _, err := c.Authority.Directory.Lookup(c.ctx, c.name); err != nil {
		return admintypes.ESTAnswer{}, err
	}
	now, err := c.Authority.EST.EST(c.ctx, c.name)
	if err != nil {
		return admintypes.ESTAnswer{}, err
	}
	out := admintypes.ESTAnswer{ESTSettings: now}
	if now.On {
		for _, member := range c.Authority.Describer.Members() {
			out.Addresses = append(out.Addresses, "https://"+member+est.Prefix+c.name)
		}
	}
	return out, nil
}
