package pkiapi

import (
	"bytes"
	"context"
	"crypto"
	_ "crypto/sha1" // most OCSP clients hash the issuer with SHA-1
	"crypto/sha256"
	_ "crypto/sha512"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/crypto/ocsp"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/certs"
)

const (
	// responseValidity is the validity period of an OCSP response. The period is long enough for
	// web servers that staple responses to survive an overnight outage of the cluster. The period
	// also bounds how long an attacker can replay an old response for a revoked certificate.
	responseValidity = 24 * time.Hour
	// backdate is how far thisUpdate is set in the past, because clients with a slow clock reject
	// responses from the future.
	backdate = time.Hour
	// maxRequest is the maximum request size. A request for one certificate is about 100 bytes.
	maxRequest = 4 << 10
	// maxCachedResponses is the maximum number of cached responses. Each takes 300 bytes to 2 KiB.
	maxCachedResponses = 20_000
	// signSlotTimeout is how long a request waits for the signing semaphore.
	signSlotTimeout = 2 * time.Second
)

// issuerName identifies an issuer in an OCSP request by the hashes of its name and key.
type issuerName struct {
	hash      crypto.Hash
	name, key string
}

// issuers is a cache of the cluster's CAs, indexed by every issuerName that a request may use.
type issuers struct {
	at time.Time
	by map[issuerName]*authority.CA
}

// issuerCacheTTL is how long the issuer cache is used before it is reloaded.
const issuerCacheTTL = 2 * time.Second

// ocspQuery holds the parts of an OCSP request that determine the response.
type ocspQuery struct {
	issuer issuerName
	serial string
	nonce  string // value of the nonce extension; responses with a nonce are never cached
}

// maxNonce is the maximum nonce length (RFC 9654).
const maxNonce = 128

type answer struct {
	der        []byte
	tag        string
	unknown    bool  // no certificate was issued with this serial number
	revocation int64 // result of LastRevocation before the status was read
	made       time.Time
	next       time.Time
}

// serveOCSP handles an OCSP request. Errors are reported in the OCSP response, with HTTP status
// 200.
func (a *API) serveOCSP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Type", "application/ocsp-response")
	body, err := requestOf(r)
	var q ocspQuery
	if err == nil {
		q, err = parseQuery(body)
	}
	if err != nil {
		h.Set("Cache-Control", "no-store")
		a.o.Log.Debug("received a malformed OCSP request", "remote-addr", r.RemoteAddr, "error", err)
		w.Write(ocsp.MalformedRequestErrorResponse)
		return
	}
	found, err := a.answer(r.Context(), q)
	if q.nonce != "" && errors.Is(err, errBusy) { // RFC 9654 allows a response without the nonce
		q.nonce = ""
		found, err = a.answer(r.Context(), q)
	}
	if err == nil && q.nonce != "" {
		h.Set("Cache-Control", "no-store")
		w.Write(found.der)
		return
	}
	if err != nil {
		h.Set("Cache-Control", "no-store")
		w.Write(a.failure(err))
		return
	}
	// As with CRLs, a caching proxy must not hide a revocation for more than a minute.
	h.Set("Cache-Control", "max-age=60, public, no-transform, must-revalidate")
	h.Set("Expires", a.o.Now().Add(time.Minute).UTC().Format(http.TimeFormat))
	if r.Method == http.MethodPost {
		w.Write(found.der)
		return
	}
	h.Set("ETag", found.tag)
	http.ServeContent(w, r, "", found.made, bytes.NewReader(found.der))
}

var (
	errUnknownIssuer = errors.New("the issuer is not a CA of this cluster")
	errBusy          = errors.New("too many requests are waiting for a signature")
)

func (a *API) failure(err error) []byte {
	switch {
	case errors.Is(err, errUnknownIssuer):
		return ocsp.UnauthorizedErrorResponse
	case errors.Is(err, errBusy), errors.Is(err, context.Canceled):
		return ocsp.TryLaterErrorResponse
	}
	a.o.Log.Warn("cannot answer an OCSP request", "error", err)
	return ocsp.InternalErrorErrorResponse
}

// requestOf extracts the DER-encoded OCSP request from a GET or POST request.
func requestOf(r *http.Request) ([]byte, error) {
	if r.Method == http.MethodPost {
		body, err := io.ReadAll(io.LimitReader(r.Body, maxRequest+1))
		if err == nil && len(body) > maxRequest {
			err = errors.New("the request is too long")
		}
		return body, err
	}
	// Clients differ in which base64 characters (/, + and =) they percent-encode. Some clients also
	// send two leading slashes.
	text, err := url.PathUnescape(strings.TrimLeft(strings.TrimPrefix(r.URL.EscapedPath(), pathOCSP), "/"))
	if err != nil || len(text) > maxRequest {
		return nil, errors.Join(err, errors.New("the path is not a valid OCSP request"))
	}
	return base64.StdEncoding.DecodeString(text)
}

// parseQuery parses an OCSP request for a single certificate. The request's signature and all
// extensions except the nonce are ignored.
func parseQuery(der []byte) (ocspQuery, error) {
	r, err := ocsp.ParseRequest(der)
	if err != nil {
		return ocspQuery{}, err
	}
	// The library returns only the first certificate of a request. Reject requests for multiple
	// certificates, because a client could assume that the response covers every certificate.
	var whole struct {
		Body struct {
			Version int           `asn1:"explicit,tag:0,default:0,optional"`
			Name    asn1.RawValue `asn1:"explicit,tag:1,optional"`
			List    []asn1.RawValue
			More    []pkix.Extension `asn1:"explicit,tag:2,optional"`
		}
		Signature asn1.RawValue `asn1:"explicit,tag:0,optional"`
	}
	if _, err := asn1.Unmarshal(der, &whole); err != nil {
		return ocspQuery{}, err
	}
	if len(whole.Body.List) != 1 {
		return ocspQuery{}, errors.New("the request must specify exactly one certificate")
	}
	if r.SerialNumber.Sign() < 0 || r.SerialNumber.BitLen() > 160 {
		return ocspQuery{}, errors.New("invalid serial number")
	}
	q := ocspQuery{issuer: issuerName{r.HashAlgorithm, string(r.IssuerNameHash), string(r.IssuerKeyHash)}, serial: r.SerialNumber.Text(16)}
	for _, e := range whole.Body.More {
		if !e.Id.Equal(certs.OCSPNonce()) {
			continue
		}
		var nonce []byte
		if rest, err := asn1.Unmarshal(e.Value, &nonce); err != nil || len(rest) > 0 {
			nonce = e.Value // RFC 2560 clients omit the inner OCTET STRING
		}
		if q.nonce = string(e.Value); len(nonce) == 0 || len(nonce) > maxNonce {
			return ocspQuery{}, errors.New("the nonce must be 1 to 128 octets long")
		}
	}
	return q, nil
}

// answer returns an up-to-date response to q, from the cache if possible.
func (a *API) answer(ctx context.Context, q ocspQuery) (answer, error) {
	n, err := a.issuer(ctx, q.issuer)
	if err != nil {
		return answer{}, err
	}
	last, err := a.o.Authority.CRLs.LastRevocation(ctx, n) // read this first, so that a response never appears newer than it is
	if err != nil {
		return answer{}, err
	}
	if old, ok := a.cached(q, last); ok {
		return old, nil
	}
	if err := a.acquireSignSlot(ctx); err != nil {
		return answer{}, err
	}
	defer a.releaseSignSlot()
	if old, ok := a.cached(q, last); ok { // another request may have cached it while this one waited
		return old, nil
	}
	made, err := a.sign(ctx, n, q)
	if err != nil {
		return answer{}, err
	}
	if made.revocation = last; !made.unknown && q.nonce == "" { // do not cache unknown serial numbers, which are unbounded
		a.addToCache(q, made)
	}
	return made, nil
}

// acquireSignSlot acquires the semaphore that guards signing and loading issuers.
func (a *API) acquireSignSlot(ctx context.Context) error {
	wait := time.NewTimer(signSlotTimeout)
	defer wait.Stop()
	select {
	case a.signSlot <- struct{}{}:
		return nil
	case <-wait.C:
		return errBusy
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (a *API) releaseSignSlot() { <-a.signSlot }

func (a *API) cached(q ocspQuery, last int64) (answer, bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	old, ok := a.answers[q]
	now := a.o.Now()
	return old, ok && old.revocation == last && !now.Before(old.made) && now.Before(old.made.Add(old.next.Sub(old.made)/2))
}

func (a *API) addToCache(q ocspQuery, made answer) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.answers) >= maxCachedResponses {
		drop := maxCachedResponses / 10
		for old := range a.answers { // evict arbitrary entries
			if delete(a.answers, old); drop == 0 {
				break
			}
			drop--
		}
	}
	a.answers[q] = made
}

func (a *API) sign(ctx context.Context, n *authority.CA, q ocspQuery) (answer, error) {
	serial, ok := new(big.Int).SetString(q.serial, 16)
	if !ok {
		return answer{}, errUnknownIssuer
	}
	certStatus, err := a.o.Authority.Responder.Status(ctx, n, serial)
	if err != nil {
		return answer{}, err
	}
	now := a.o.Now().UTC().Truncate(time.Second)
	r := ocsp.Response{Status: ocsp.Unknown, SerialNumber: serial, IssuerHash: q.issuer.hash, ThisUpdate: now.Add(-backdate), NextUpdate: now.Add(responseValidity)}
	if end := n.Certificate().NotAfter; r.NextUpdate.After(end) {
		r.NextUpdate = end
	}
	switch {
	case !certStatus.RevokedAt.IsZero():
		r.Status, r.RevokedAt, r.RevocationReason = ocsp.Revoked, certStatus.RevokedAt, certStatus.Reason
	case certStatus.Issued:
		r.Status = ocsp.Good
	}
	var nonce []byte
	if q.nonce != "" {
		nonce = []byte(q.nonce)
	}
	der, err := a.o.Authority.Responder.SignStatus(ctx, n, r, nonce)
	digest := sha256.Sum256(der)
	return answer{der: der, tag: fmt.Sprintf(`"%x"`, digest[:16]), made: now, next: r.NextUpdate, unknown: !certStatus.Issued}, err
}

// namesOf returns the issuerName of a CA for each supported hash algorithm.
func namesOf(n *authority.CA) (out []issuerName) {
	var info struct {
		Algorithm pkix.AlgorithmIdentifier
		Key       asn1.BitString
	}
	if _, err := asn1.Unmarshal(n.Certificate().RawSubjectPublicKeyInfo, &info); err != nil { // cannot fail for a parsed certificate
		return nil
	}
	for _, hash := range []crypto.Hash{crypto.SHA1, crypto.SHA256, crypto.SHA384, crypto.SHA512} {
		name, key := hash.New(), hash.New()
		name.Write(n.Certificate().RawSubject)
		key.Write(info.Key.RightAlign())
		out = append(out, issuerName{hash, string(name.Sum(nil)), string(key.Sum(nil))})
	}
	return out
}

// issuer returns the CA that name identifies.
func (a *API) issuer(ctx context.Context, name issuerName) (*authority.CA, error) {
	a.mu.Lock()
	known := a.issuers
	a.mu.Unlock()
	if n := known.by[name]; n != nil && a.o.Now().Sub(known.at).Abs() < issuerCacheTTL {
		return n, nil
	}
	// Reload on a cache miss so that a newly created CA is found. A web server that gets an error
	// does not retry for minutes.
	if err := a.acquireSignSlot(ctx); err != nil {
		return nil, err
	}
	defer a.releaseSignSlot()
	all, err := a.o.Authority.Directory.AllApplied(ctx)
	if err != nil {
		return nil, err
	}
	known = issuers{a.o.Now(), map[issuerName]*authority.CA{}}
	for _, n := range all {
		if n.Certificate() != nil && n.Mode != pkitypes.ModeRoot {
			for _, name := range namesOf(n) {
				known.by[name] = n
			}
		}
	}
	a.mu.Lock()
	a.issuers = known
	a.mu.Unlock()
	n := known.by[name]
	if n == nil {
		return nil, errUnknownIssuer
	}
	return n, nil
}
