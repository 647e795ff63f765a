// Obtains and renews certificates from an ACME server, with DNS-01 challenges that the dns-records example publishes.
//
// Each reconciliation takes one step and saves its result in the cluster, so a new leader continues the same order.
package main

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"time"

	"orlop.dev/sdk/kinds"
	"orlop.dev/sdk/orlop"
)

const (
	pollInterval = 2 * time.Second
	// ACME servers limit the rate of failed orders.
	retryInterval = 15 * time.Minute
)

type Settings struct {
	Directory   string `json:"directory"`
	AcceptTerms bool   `json:"acceptTerms" orlop:"required"`
}

type Certificate struct {
	orlop.Header
	Spec struct {
		DNSNames []string `json:"dnsNames"`
	} `json:"spec"`
	Status struct {
		Order           string    `json:"order"`
		OrderGeneration int64     `json:"orderGeneration"`
		RetryAt         time.Time `json:"retryAt"`
	} `json:"status"`
}

var (
	settings     = orlop.Config(Settings{Directory: "/directory"})
	certificates = orlop.NewResource("acme.example.org/v1", "Certificate")
	records      = orlop.NewResource("dns.example.org/v1", "Record")
)

func init() {
	orlop.Reconcile(reconcile, certificates).Owns(kinds.Secret, records).Status()
}

func main() {}

// issuance is the state of one Certificate. Its methods change the fields, from which reconcile builds the children.
type issuance struct {
	*Certificate
	ctx        *orlop.Context
	tls        map[string][]byte
	keys       map[string][]byte
	challenges []orlop.Object
}

func reconcile(ctx *orlop.Context, cert *Certificate) ([]orlop.Object, error) {
	i := issuance{
		Certificate: cert,
		ctx:         ctx,
		tls:         ctx.Child(kinds.Secret, cert.Name+"-tls").SecretData(),
		keys:        ctx.Child(kinds.Secret, cert.Name+"-acme").SecretData(),
	}
	if err := i.step(); errors.Is(err, errOrderFailed) {
		ctx.WarningEvent("OrderFailed", err.Error())
		ctx.Status["order"] = nil
		ctx.Status["retryAt"] = orlop.FormatTime(ctx.Now.Add(retryInterval))
		ctx.Requeue(retryInterval)
	} else if err != nil {
		return nil, err
	}

	children := append(i.challenges, prunable(kinds.Secret.New(cert.Name+"-acme", orlop.Object{"data": i.keys})))
	if i.tls != nil {
		children = append(children, kinds.Secret.New(cert.Name+"-tls", orlop.Object{"type": "kubernetes.io/tls", "data": i.tls}))
	}
	return children, nil
}

func (i *issuance) step() error {
	leaf, err := parseLeaf(i.tls["tls.crt"])
	if err == nil && matches(leaf, i.tls["tls.key"], i.Spec.DNSNames) && i.ctx.Now.Before(leaf.NotAfter) {
		i.ctx.Condition("Ready", true, "Issued", "Expires at "+orlop.FormatTime(leaf.NotAfter))
		if i.ctx.Now.Before(renewalTime(leaf)) {
			delete(i.keys, "next.key")
			i.ctx.Status["order"] = nil
			i.ctx.RequeueAt(renewalTime(leaf))
			return nil
		}
	} else {
		i.ctx.Condition("Ready", false, "Issuing", "")
	}

	if i.keys["account.key"] == nil || i.keys["next.key"] == nil {
		return i.generateKeys()
	}
	sameSpec := i.Status.OrderGeneration == i.Generation
	if sameSpec && i.ctx.Now.Before(i.Status.RetryAt) {
		i.ctx.RequeueAt(i.Status.RetryAt)
		return nil
	}

	acme, err := login(i.keys["account.key"])
	if err != nil {
		return err
	}
	if sameSpec && i.Status.Order != "" {
		return i.advance(acme)
	}

	url, err := acme.newOrder(i.Spec.DNSNames)
	if err != nil {
		return err
	}
	i.ctx.Status = orlop.Object{"order": url, "orderGeneration": i.Generation, "retryAt": nil}
	i.ctx.Requeue(0)
	return nil
}

// generateKeys is a step of its own, so that the keys are stored before the server sees them.
func (i *issuance) generateKeys() (err error) {
	i.keys = map[string][]byte{"account.key": i.keys["account.key"]}
	for _, name := range []string{"account.key", "next.key"} {
		if i.keys[name] == nil {
			if i.keys[name], err = newKey(); err != nil {
				return err
			}
		}
	}
	i.ctx.Status["order"] = nil
	i.ctx.Requeue(0)
	return nil
}

func (i *issuance) advance(acme *client) error {
	order, err := acme.getOrder(i.Status.Order)
	if err != nil {
		return err
	}

	switch order.Status {
	case "pending":
		for _, url := range order.Authorizations {
			if err := i.authorize(acme, url); err != nil {
				return err
			}
		}
		return nil
	case "ready":
		i.ctx.Requeue(pollInterval)
		return acme.finalize(order, i.keys["next.key"], i.Spec.DNSNames)
	case "processing":
		i.ctx.Requeue(pollInterval)
		return nil
	case "valid":
		return i.download(acme, order.Certificate)
	case "invalid":
		return acme.explain(order)
	}
	return fmt.Errorf("acme: the order has the unknown status %q", order.Status)
}

// authorize publishes the response to a challenge, and then asks the server to validate it.
func (i *issuance) authorize(acme *client, url string) error {
	domain, challenge, err := acme.getChallenge(url)
	if err != nil {
		return err
	}

	values := []string{`"` + acme.dnsResponse(challenge.Token) + `"`}
	name := fmt.Sprintf("%s-%.6x", i.Name, sha256.Sum256([]byte(domain)))
	spec := orlop.Object{"name": "_acme-challenge." + domain, "type": "TXT", "ttl": 10, "values": values}
	i.challenges = append(i.challenges, prunable(records.New(name, orlop.Object{"spec": spec})))
	if !isPublished(i.ctx.Child(records, name), values) {
		// A change of the Record's status reconciles the Certificate again.
		return nil
	}

	i.ctx.Requeue(pollInterval)
	if challenge.Status == "pending" {
		_, err = acme.post(challenge.URL, orlop.Object{})
	}
	return err
}

func (i *issuance) download(acme *client, url string) error {
	chain, err := acme.post(url, nil)
	if err != nil {
		return err
	}
	leaf, err := parseLeaf(chain.Body)
	if err != nil {
		return fmt.Errorf("acme: %w", err)
	}
	if !matches(leaf, i.keys["next.key"], i.Spec.DNSNames) || !i.ctx.Now.Before(renewalTime(leaf)) {
		return fmt.Errorf("%w: the certificate has the wrong key or names, or is too old", errOrderFailed)
	}

	i.tls = map[string][]byte{"tls.crt": chain.Body, "tls.key": i.keys["next.key"]}
	i.ctx.Event("Issued", "Stored a new certificate")
	i.ctx.Requeue(0)
	return nil
}

func isPublished(record orlop.Object, values []string) bool {
	ready := slices.ContainsFunc(record.Items("status", "conditions"), func(condition orlop.Object) bool {
		return condition.Text("type") == "Ready" && condition.Text("status") == "True" &&
			condition.Int("observedGeneration") == record.Int("metadata", "generation")
	})
	return ready && !record.Deleting() && slices.Equal(record.Texts("spec", "values"), values)
}

// prunable lets the host delete a child of a kind that it keeps by default.
func prunable(child orlop.Object) orlop.Object { return child.SetAnnotation("orlop.dev/prune", "true") }
