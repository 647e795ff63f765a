// A minimal ACME client (RFC 8555).

package main

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/sha256"
	"encoding/asn1"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"

	"orlop.dev/sdk/orlop"
)

const (
	maxNonceRetries = 3
	// The size of a P-256 coordinate, and of each half of a signature.
	fieldBytes = 32
)

var (
	server    = orlop.NewEndpoint("acme")
	base64url = base64.RawURLEncoding.EncodeToString
	// Only a new order can succeed after this error.
	errOrderFailed = errors.New("the order failed")
)

type directory struct{ NewNonce, NewAccount, NewOrder string }

type order struct {
	Status, Finalize, Certificate string
	Authorizations                []string
}

type authorization struct {
	Identifier struct{ Value string }
	Challenges []challenge
}

type challenge struct {
	Type, URL, Status, Token string
	Error                    problem
}

type problem struct {
	Type, Detail string
	Status       int
}

func (p problem) Error() string { return fmt.Sprintf("acme: status %d: %s", p.Status, p.Detail) }

type client struct {
	directory
	key            *ecdsa.PrivateKey
	jwk            json.RawMessage
	account, nonce string
}

// login finds or creates the account of a key.
func login(keyPEM []byte) (*client, error) {
	key, err := parseKey(keyPEM)
	if err != nil {
		return nil, err
	}
	point, err := key.PublicKey.Bytes()
	if err != nil {
		return nil, err
	}
	// The thumbprint requires exactly this form (RFC 7638).
	const jwk = `{"crv":"P-256","kty":"EC","x":%q,"y":%q}`
	c := &client{key: key, jwk: fmt.Appendf(nil, jwk, base64url(point[1:1+fieldBytes]), base64url(point[1+fieldBytes:]))}

	if c.directory, err = orlop.JSON[directory](server.Get(settings.Directory)); err != nil {
		return nil, err
	}
	if c.NewNonce == "" || c.NewAccount == "" || c.NewOrder == "" {
		return nil, errors.New("acme: the response is not a directory")
	}
	response, err := server.Head(c.NewNonce)
	if err != nil {
		return nil, err
	}
	c.nonce = response.Headers["replay-nonce"]

	c.account, err = c.create(c.NewAccount, orlop.Object{"termsOfServiceAgreed": settings.AcceptTerms})
	return c, err
}

func (c *client) newOrder(names []string) (url string, err error) {
	var identifiers []orlop.Object
	for _, name := range names {
		identifiers = append(identifiers, orlop.Object{"type": "dns", "value": name})
	}
	return c.create(c.NewOrder, orlop.Object{"identifiers": identifiers})
}

func (c *client) getOrder(url string) (order, error) {
	found, err := orlop.JSON[order](c.post(url, nil))
	if p, ok := errors.AsType[problem](err); ok && (p.Status == 403 || p.Status == 404) {
		err = fmt.Errorf("%w: %w", errOrderFailed, err)
	}
	return found, err
}

// getChallenge returns the domain and the DNS-01 challenge of an authorization.
func (c *client) getChallenge(url string) (string, *challenge, error) {
	authz, err := orlop.JSON[authorization](c.post(url, nil))
	if err != nil {
		return "", nil, err
	}

	for _, offered := range authz.Challenges {
		if offered.Type == "dns-01" {
			return authz.Identifier.Value, &offered, nil
		}
	}
	return "", nil, errors.New("acme: the authorization has no dns-01 challenge")
}

// explain returns the reason why an order is invalid.
func (c *client) explain(o order) error {
	for _, url := range o.Authorizations {
		if domain, challenge, err := c.getChallenge(url); err == nil && challenge.Status == "invalid" {
			return fmt.Errorf("%w: %s: %s", errOrderFailed, domain, challenge.Error.Detail)
		}
	}
	return fmt.Errorf("%w: it expired or was rejected", errOrderFailed)
}

// dnsResponse returns the text of a challenge's TXT record (section 8.4).
func (c *client) dnsResponse(token string) string {
	thumbprint := sha256.Sum256(c.jwk)
	digest := sha256.Sum256([]byte(token + "." + base64url(thumbprint[:])))
	return base64url(digest[:])
}

func (c *client) finalize(o order, keyPEM []byte, names []string) error {
	csr, err := newCSR(keyPEM, names)
	if err == nil {
		_, err = c.post(o.Finalize, orlop.Object{"csr": base64url(csr)})
	}
	return err
}

// create returns the URL of a new resource.
func (c *client) create(url string, payload orlop.Object) (string, error) {
	response, err := c.post(url, payload)
	if err != nil {
		return "", err
	}
	if response.Headers["location"] == "" {
		return "", errors.New("acme: the response has no Location header")
	}
	return response.Headers["location"], nil
}

// post sends a signed request. Without a payload, it reads the resource (section 6.3).
func (c *client) post(url string, payload orlop.Object) (*orlop.Response, error) {
	headers := map[string]string{"Content-Type": "application/jose+json"}
	for retries := 0; ; retries++ {
		body, err := c.sign(url, payload)
		if err != nil {
			return nil, err
		}
		response, err := server.Do(orlop.Request{Method: "POST", URL: url, Headers: headers, Body: body, AnyStatus: true})
		if err != nil {
			return nil, err
		}
		c.nonce = response.Headers["replay-nonce"]
		if response.OK() {
			return response, nil
		}

		p := problem{Status: response.Status}
		if response.JSON(&p) != nil {
			p.Detail = "no details"
		}
		if p.Type != "urn:ietf:params:acme:error:badNonce" || retries == maxNonceRetries {
			return nil, p
		}
	}
}

// sign returns a JSON Web Signature (section 6.2).
func (c *client) sign(url string, payload orlop.Object) (map[string]string, error) {
	header := orlop.Object{"alg": "ES256", "nonce": c.nonce, "url": url}
	if c.account == "" {
		header["jwk"] = c.jwk
	} else {
		header["kid"] = c.account
	}

	jws := map[string]string{"protected": encodePart(header), "payload": encodePart(payload)}
	digest := sha256.Sum256([]byte(jws["protected"] + "." + jws["payload"]))
	// A deterministic signature (RFC 6979) keeps the golden tests independent of the version of Go.
	der, err := c.key.Sign(nil, digest[:], crypto.SHA256)
	if err != nil {
		return nil, err
	}

	var sig struct{ R, S *big.Int }
	if _, err := asn1.Unmarshal(der, &sig); err != nil {
		return nil, err
	}
	jws["signature"] = base64url(append(sig.R.FillBytes(make([]byte, fieldBytes)), sig.S.FillBytes(make([]byte, fieldBytes))...))
	return jws, nil
}

func encodePart(part orlop.Object) string {
	if part == nil {
		return ""
	}
	text, _ := json.Marshal(part) // Strings, booleans and their collections cannot fail.
	return base64url(text)
}
