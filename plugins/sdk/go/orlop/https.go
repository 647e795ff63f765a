package orlop

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// Endpoint is a server outside the cluster. The operator supplies its URL and credentials.
type Endpoint struct{ name string }

// NewEndpoint declares an endpoint.
func NewEndpoint(name string) Endpoint {
	plugin.endpoints = union(plugin.endpoints, []string{name})
	return Endpoint{name}
}

// Request is an HTTPS request.
type Request struct {
	// Method defaults to GET.
	Method string
	// URL is a path and query to append to the endpoint's URL, or an absolute URL at or below it.
	URL     string
	Headers map[string]string
	// Body is sent unchanged if it is a []byte or a string, and otherwise as JSON.
	Body any
	// AnyStatus returns a response whose status is not 2xx, instead of an [HTTPError].
	AnyStatus bool
}

// Response is an HTTPS response.
type Response struct {
	Status int `json:"status"`
	// Headers has names in lower case.
	Headers map[string]string `json:"headers"`
	Body    []byte            `json:"body"`

	// Errors appear in Events, so they omit the query string and the bodies.
	summary string
}

// OK reports whether the status is 2xx.
func (r *Response) OK() bool { return r.Status >= 200 && r.Status < 300 }

// JSON decodes the body into a pointer.
func (r *Response) JSON(into any) error {
	if !json.Valid(r.Body) {
		return fmt.Errorf("%s: the response is not valid JSON", r.summary)
	}

	err := decode(r.Body, into)
	if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%s: the response has an unexpected value at .%s", r.summary, mismatch.Field)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", r.summary, err)
	}
	return nil
}

// HTTPError is a response whose status is not 2xx.
type HTTPError struct{ *Response }

func (e *HTTPError) Error() string { return fmt.Sprintf("%s: status %d", e.summary, e.Status) }

// Do sends a request through the host.
func (e Endpoint) Do(request Request) (*Response, error) {
	method := strings.ToUpper(cmp.Or(request.Method, "GET"))
	headers := map[string]string{}
	for name, value := range request.Headers {
		headers[strings.ToLower(name)] = value
	}

	var body []byte
	switch given := request.Body.(type) {
	case nil:
	case []byte:
		body = given
	case string:
		body = []byte(given)
	default:
		body = mustEncode(given)
		headers["content-type"] = cmp.Or(headers["content-type"], "application/json")
	}

	path, _, _ := strings.Cut(request.URL, "?")
	response := &Response{summary: fmt.Sprintf("%s: %s %s", e.name, method, cmp.Or(path, "/"))}
	query := Object{
		"endpoint": e.name,
		"method":   method,
		"url":      request.URL,
		"headers":  headers,
		"body":     base64.StdEncoding.EncodeToString(body),
	}
	if err := ask("https", query, response); err != nil {
		return nil, err
	}

	if !response.OK() && !request.AnyStatus {
		return nil, &HTTPError{response}
	}
	return response, nil
}

// Get sends a GET request.
func (e Endpoint) Get(url string) (*Response, error) { return e.Do(Request{URL: url}) }

// Head sends a HEAD request.
func (e Endpoint) Head(url string) (*Response, error) { return e.Do(Request{Method: "HEAD", URL: url}) }

// Post sends a POST request. See [Request] for the body.
func (e Endpoint) Post(url string, body any) (*Response, error) {
	return e.Do(Request{Method: "POST", URL: url, Body: body})
}

// Put sends a PUT request. See [Request] for the body.
func (e Endpoint) Put(url string, body any) (*Response, error) {
	return e.Do(Request{Method: "PUT", URL: url, Body: body})
}

// Patch sends a PATCH request. See [Request] for the body.
func (e Endpoint) Patch(url string, body any) (*Response, error) {
	return e.Do(Request{Method: "PATCH", URL: url, Body: body})
}

// Delete sends a DELETE request.
func (e Endpoint) Delete(url string) (*Response, error) {
	return e.Do(Request{Method: "DELETE", URL: url})
}

// JSON decodes the result of a request:
//
//	zone, err := orlop.JSON[Zone](dns.Get("/zones/example.org."))
func JSON[T any](response *Response, err error) (T, error) {
	var value T
	if err == nil {
		err = response.JSON(&value)
	}
	return value, err
}
