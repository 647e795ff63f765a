// Checks that a handler with several steps runs once, and that keys, signatures and time zones work.
package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"runtime"
	"time"

	"orlop.dev/sdk/kinds"
	"orlop.dev/sdk/orlop"
)

const steps = 6

var runs int

func init() {
	orlop.Timer(check, "check", time.Minute).Reads(kinds.Namespace)
	orlop.Timer(leaveGoroutine, "goroutine", time.Minute).Deletes(kinds.Namespace)
}

func main() {}

func check(ctx *orlop.Context) error {
	runs++
	runtime.GC()

	for range steps {
		key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		if err != nil {
			return err
		}
		template := &x509.CertificateRequest{DNSNames: []string{rand.Text(), fmt.Sprint(time.Now().UnixNano())}}
		request, err := x509.CreateCertificateRequest(rand.Reader, template, key)
		if err != nil {
			return err
		}
		if _, err := ctx.Get(kinds.Namespace, fmt.Sprintf("%.16x", sha256.Sum256(request))); err != nil {
			return err
		}
	}

	zone, err := time.LoadLocation("America/New_York")
	if err != nil {
		return err
	}
	ctx.Memo["runs"] = runs
	ctx.Memo["winter"] = time.Now().In(zone)
	ctx.Memo["summer"] = ctx.Now.AddDate(0, 6, 0).In(zone)
	return nil
}

func leaveGoroutine(ctx *orlop.Context) error {
	go ctx.Delete(kinds.Namespace.New("late", nil))
	return nil
}
