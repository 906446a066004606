package trilith

import (
	"context"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"trilith.dev/client/internal/wire"
)

// Page is one page of a scan or query.
type Page struct {
	Items []*Item
	// Continues after this page, also in another process. Only an empty one marks the end: a page can
	// be short or empty before.
	Cursor Cursor
}

// Scan reads items of the whole table in key order. Pages are read on demand, and the scan continues
// after a failure of its node. It ends after an error.
//
//	for item, err := range db.Scan(ctx, trilith.Prefix("user/")) { ... }
func (t *Table) Scan(ctx context.Context, options ...ScanOption) iter.Seq2[*Item, error] {
	return func(yield func(*Item, error) bool) { t.scan(options).items(ctx, yield) }
}

// ScanPage reads one page of a scan, with at most [Limit] items.
func (t *Table) ScanPage(ctx context.Context, options ...ScanOption) (Page, error) {
	return t.scan(options).first(ctx)
}

// Query reads items of the whole table that an index selects, in index order. Otherwise it is like
// [Table.Scan].
func (t *Table) Query(ctx context.Context, index string, options ...QueryOption) iter.Seq2[*Item, error] {
	return func(yield func(*Item, error) bool) { t.query(index, false, options).items(ctx, yield) }
}

// QueryPage reads one page of a query, with at most [Limit] items.
func (t *Table) QueryPage(ctx context.Context, index string, options ...QueryOption) (Page, error) {
	return t.query(index, false, options).first(ctx)
}

// Count counts the items that an index selects. It takes a condition and [Stale].
func (t *Table) Count(ctx context.Context, index string, options ...QueryOption) (uint64, error) {
	pages := t.query(index, true, options)
	defer pages.close()
	page, err := pages.next(ctx)
	response, _ := page.(*wire.QueryResponse)
	return response.GetCount(), err
}

func (t *Table) scan(options []ScanOption) *pages {
	request := &wire.ScanRequest{Table: t.name}
	for _, option := range options {
		option.scan(request)
	}
	return &pages{
		core:    t.core,
		method:  "KV/Scan",
		request: request,
		cursor:  &request.Cursor,
		limit:   &request.Limit,
		newPage: func() page { return &wire.ScanResponse{} },
		err:     checkOptions(options, true),
		isEmpty: slices.Contains(options, ScanOption(Limit(0))),
	}
}

func (t *Table) query(index string, count bool, options []QueryOption) *pages {
	request := &wire.QueryRequest{Table: t.name, Index: index, Count: count}
	for _, option := range options {
		option.query(request)
	}
	return &pages{
		core:    t.core,
		method:  "KV/Query",
		request: request,
		cursor:  &request.Cursor,
		limit:   &request.Limit,
		newPage: func() page { return &wire.QueryResponse{} },
		err:     checkOptions(options, false),
		isEmpty: slices.Contains(options, QueryOption(Limit(0))),
	}
}

// page is a response with items, and with the cursor for the next page.
type page interface {
	proto.Message
	GetItems() []*wire.Item
	GetCursor() []byte
}

// pages reads the pages of a request. If its stream fails, it continues after the last page.
type pages struct {
	core    *core
	method  string
	request proto.Message
	// The position: fields of the request.
	cursor  *[]byte
	limit   *uint64
	newPage func() page
	// Why the request is invalid.
	err error
	// The limit is 0, which a node would take for no limit.
	isEmpty bool

	open *stream
	// The timeout of the attempt that opened the stream. Its later pages may be as slow as its first one.
	streamTimeout time.Duration
	// Whether the open stream has returned a page.
	hasPage bool
}

func (p *pages) items(ctx context.Context, yield func(*Item, error) bool) {
	defer p.close()
	isLimited := *p.limit > 0
	for {
		page, err := p.next(ctx)
		if err != nil {
			yield(nil, err)
			return
		}
		if page == nil {
			return
		}
		for _, item := range page.GetItems() {
			if !yield(itemOf(item), nil) {
				return
			}
			if isLimited {
				if *p.limit--; *p.limit == 0 {
					return
				}
			}
		}
		if len(*p.cursor) == 0 {
			return
		}
	}
}

func (p *pages) first(ctx context.Context) (Page, error) {
	defer p.close()
	page, err := p.next(ctx)
	if page == nil {
		return Page{}, err
	}
	items := make([]*Item, len(page.GetItems()))
	for index, item := range page.GetItems() {
		items[index] = itemOf(item)
	}
	return Page{items, page.GetCursor()}, nil
}

// next returns the next page, or nil at the end. The deadline applies to each page.
func (p *pages) next(ctx context.Context) (page, error) {
	if p.err != nil || p.isEmpty {
		return nil, p.err
	}
	call := p.core.newStreamCall()
	for {
		failure := (*attemptFailure)(nil)
		if p.open == nil {
			call.choose(ctx)
			p.open, failure = p.core.open(ctx, call.address, p.method, p.request, call.attemptTimeout)
			p.streamTimeout = min(call.attemptTimeout, time.Until(call.deadline))
			p.hasPage = false
		}
		if failure == nil {
			page := p.newPage()
			isEnd := false
			failure, isEnd = p.open.receive(page, max(p.streamTimeout, call.attemptTimeout))
			switch {
			case isEnd && (len(*p.cursor) == 0 || !p.hasPage):
				return nil, nil
			case isEnd:
				// The node has ended its stream, and there are more pages.
				p.close()
				continue
			case failure == nil:
				p.core.connections.trust(p.open.connection.address)
				p.hasPage, *p.cursor = true, page.GetCursor()
				return page, nil
			}
			call.address = p.open.connection.address
			p.close()
		}
		if err := call.afterFailure(ctx, *failure); err != nil {
			return nil, err
		}
	}
}

func (p *pages) close() {
	if p.open != nil {
		p.open.close()
		p.open = nil
	}
}

// newStreamCall returns the state of a call that opens a stream. The deadline is for the next
// response, because the caller decides how long it reads.
func (c *core) newStreamCall() *call {
	now := time.Now()
	return &call{
		core:           c,
		attemptTimeout: c.options.attemptTimeout,
		started:        now,
		attemptStarted: now,
		deadline:       now.Add(c.options.deadline),
	}
}
