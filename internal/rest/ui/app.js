'use strict'

// The status page. It receives the cluster overview as server-sent events and renders it at least once per second.
// Times are Unix milliseconds on the member's clock, durations are milliseconds, and 0 means unknown or ongoing.

const SECOND = 1000
const MINUTE = 60 * SECOND
const HOUR = 60 * MINUTE
const DAY = 24 * HOUR

const data = {
	cluster: null, // the latest overview
	leaderships: [], // newest first
	outages: [], // newest first
	olderOutages: [], // all but the newest, which arrives with each overview
	lagSamples: [], // {time, lags: Map from member name to bytes}, oldest first
	leaderLastSeen: 0, // set while the leader is unreachable
	clockOffset: 0, // the member's clock minus the browser's
	staleReason: '', // why the displayed state is out of date
}

const view = {
	exact: false, // show values without rounding
	expandedMembers: new Set(),
	expandedCauses: new Set(), // codes of the findings whose consequences are shown
	selectedStart: Date.parse(location.hash.slice(1)), // start of the selected outage, or NaN
	outageRows: 5,
	span: 0, // length of the timeline
	end: 0, // end of the timeline; 0 follows the current time
}

const clock = () => Date.now() + data.clockOffset

// ---- Decoding

// Only this section reads JSON fields, always through the parameter raw, so that TestPageFields can check them.

const parseTime = text => text ? Date.parse(text) : 0

const decodeCluster = raw => ({
	scope: raw.scope,
	time: parseTime(raw.at),
	reporter: raw.by,
	leader: raw.leader,
	leaderSince: parseTime(raw.since),
	acceptsWrites: raw.accepts_writes,
	healthy: raw.healthy,
	severity: raw.verdict?.severity,
	writes: raw.verdict?.writes,
	findings: raw.verdict?.findings?.map(decodeFinding),
	backups: raw.verdict?.backups && decodeBackups(raw.verdict.backups),
	proxies: raw.verdict?.proxies ?? [],
	paused: raw.paused,
	summary: raw.summary,
	durability: raw.commits,
	failoverForecast: raw.failover_forecast,
	archive: raw.archive,
	failsafe: raw.failsafe,
	scheduled: raw.scheduled,
	sites: (raw.sites ?? []).map(decodeSite),
	members: (raw.members ?? []).map(decodeMember),
	outages: (raw.outages ?? []).map(decodeOutage),
	missingEvents: raw.missing_events ?? [],
	incidents: (raw.incidents ?? []).map(decodeIncident),
})

const decodeFinding = raw => ({
	code: raw.code,
	severity: raw.severity,
	member: raw.member,
	cause: raw.cause,
	remedy: raw.remedy,
	causedBy: raw.caused_by,
})

const decodeBackups = raw => ({
	repository: raw.repository,
	restorable: raw.restorable,
	lastBackup: raw.last_backup,
	lastArchived: raw.last_archived,
	lastTest: raw.last_test,
})

const decodeSite = raw => ({
	name: raw.name,
	failureForecast: raw.if_lost,
	advice: raw.advice,
})

const decodeMember = raw => ({
	name: raw.name,
	site: raw.site,
	host: raw.host,
	pageURL: raw.page,
	role: raw.role,
	state: raw.state,
	upstream: raw.upstream,
	timeline: raw.timeline,
	lsn: raw.lsn,
	lag: raw.lag,
	leaseRemaining: (raw.lease_left ?? 0) * SECOND,
	reachable: raw.reachable,
	lastSeen: parseTime(raw.last_contact),
	downSince: parseTime(raw.down_since),
	fencing: raw.fence,
	fencingGuaranteed: raw.bounded,
	version: raw.version,
	eligible: raw.eligible,
	eligibility: raw.next,
	failureForecast: raw.if_lost,
	lastDecision: raw.detail,
	problems: raw.problems ?? [],
	pending: raw.pending ?? [],
})

const decodeOutage = raw => ({
	kind: raw.kind,
	start: parseTime(raw.began),
	end: parseTime(raw.ended),
	oldLeader: raw.from,
	newLeader: raw.to,
	cause: raw.cause,
	caveat: raw.caveat,
	election: raw.why,
	aftermath: raw.after,
	advice: raw.advice,
	commits: raw.commits,
	loss: decodeLoss(raw.loss),
	decisions: (raw.decisions ?? []).map(decodeDecision),
})

const decodeLoss = raw => ({ bytes: raw.bytes, certain: raw.certain, text: raw.text })
const decodeDecision = raw => ({ time: parseTime(raw.at), member: raw.member, reason: raw.reason, detail: raw.detail })
const decodeIncident = raw => ({ kind: raw.kind, start: parseTime(raw.from), end: parseTime(raw.until), text: raw.text })
const decodeLeadership = raw => ({ member: raw.member, start: parseTime(raw.from), end: parseTime(raw.until) })

const decodeHistory = raw => ({
	leaderships: (raw.leaderships ?? []).map(decodeLeadership),
	outages: (raw.outages ?? []).map(decodeOutage),
})

// ---- DOM helpers. Data is always inserted as text, never as HTML.

const $ = id => document.getElementById(id)
const SVG_TAGS = new Set(['svg', 'circle', 'path', 'rect', 'text', 'title'])

// h creates an element. Children may be nested in arrays, and falsy children are skipped.
function h(tag, attributes, ...children) {
	const element = SVG_TAGS.has(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag)
	for (const [name, value] of Object.entries(attributes ?? {})) setAttribute(element, name, value)
	element.append(...children.flat(Infinity).filter(Boolean))
	return element
}

function setAttribute(element, name, value) {
	if (value === undefined || value === null || value === false) return
	if (name === 'style') element.style.cssText = value // The Content-Security-Policy forbids style attributes.
	else element.setAttribute(name, value === true ? '' : value)
}

const classes = (...names) => names.filter(Boolean).join(' ')

// update replaces an element's children. It reuses existing nodes, which preserves the focus and the text selection.
function update(id, ...children) {
	patchChildren($(id), h('div', null, children))
}

function patchChildren(parent, template) {
	const wanted = [...template.childNodes]
	for (const extra of [...parent.childNodes].slice(wanted.length)) extra.remove()
	wanted.forEach((next, i) => {
		const node = parent.childNodes[i]
		if (!node) parent.append(next)
		else if (node.isEqualNode(next)) return
		else if (node.nodeName !== next.nodeName || next.nodeName === 'svg') node.replaceWith(next)
		else if (node.nodeType === Node.TEXT_NODE) node.data = next.data
		else patchElement(node, next)
	})
}

function patchElement(element, template) {
	for (const { name } of [...element.attributes]) {
		if (!template.hasAttribute(name)) element.removeAttribute(name)
	}
	for (const { name, value } of template.attributes) {
		if (element.getAttribute(name) !== value) setAttribute(element, name, value)
	}
	patchChildren(element, template)
}

// facts renders [label, value, class] triples as a definition list, skipping those without a value.
const facts = list => h('dl', { class: 'facts' },
	list.filter(fact => fact?.[1]).map(([label, value, tone]) => [h('dt', null, label), h('dd', { class: tone }, value)]))

const tableHead = columns => h('thead', null,
	h('tr', null, columns.map(([label, style]) => h('th', { scope: 'col', class: style }, label))))

const button = (action, label, attributes) => h('button', { 'data-action': action, ...attributes }, label)

// ---- Formatting

const MONTHS = ['Jan', 'Feb', 'Mar', 'Apr', 'May', 'Jun', 'Jul', 'Aug', 'Sep', 'Oct', 'Nov', 'Dec']

const capitalize = text => text.charAt(0).toUpperCase() + text.slice(1)
const utcOffset = time => -new Date(time).getTimezoneOffset() * MINUTE

// localTime formats a time in the browser's time zone as 2006-01-02 15:04:05.000.
const localTime = time => new Date(time + utcOffset(time)).toISOString().slice(0, -1).replace('T', ' ')

function exactTime(time) {
	const offset = utcOffset(time)
	return `${localTime(time)} ${offset < 0 ? '-' : '+'}${new Date(Math.abs(offset)).toISOString().slice(11, 16)}`
}

const timeElement = (time, text) =>
	h('time', { datetime: new Date(time).toISOString(), title: exactTime(time) }, view.exact ? exactTime(time) : text)
const dateTime = time => timeElement(time, localTime(time).slice(0, 19))
const timeOfDay = time => timeElement(time, localTime(time).slice(11, 19))

function formatDuration(ms) {
	const seconds = Math.max(ms, 0) / SECOND
	if (view.exact && ms < HOUR) return `${seconds.toFixed(3)} s`
	if (seconds < 10) return `${seconds.toFixed(seconds < 0.095 ? 2 : 1)} s`
	const days = Math.floor(ms / DAY)
	const parts = [
		[days, days === 1 ? 'day' : 'days'],
		[Math.floor(ms / HOUR) % 24, 'h'],
		[Math.floor(ms / MINUTE) % 60, 'min'],
		[Math.floor(seconds) % 60, 's'],
	]
	const first = parts.findIndex(([n]) => n > 0)
	return parts.slice(first, first + 2).filter(([n]) => n > 0).map(part => part.join(' ')).join(' ')
}

// roundBytes uses PostgreSQL's units, which are powers of 1024.
function roundBytes(bytes) {
	const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), 4)
	const value = bytes / 1024 ** power
	return `${Number(value.toFixed(value < 10 ? 1 : 0))} ${['B', 'kB', 'MB', 'GB', 'TB'][power]}`
}

const formatBytes = bytes => view.exact ? `${bytes.toLocaleString('en-US')} B` : roundBytes(bytes)

// ---- Health

const ICONS = {
	ok: 'M7.5 12.5l3 3 6-7',
	warning: 'M12 7v6M12 17v.01',
	critical: 'M8.5 8.5l7 7M15.5 8.5l-7 7',
	muted: 'M8 12h8',
}

const isLeader = member => member.name === data.cluster.leader
const replicas = () => data.cluster.members.filter(member => !isLeader(member))
const ongoingOutage = () => data.outages[0]?.end === 0 ? data.outages[0] : undefined

// The words for severity are those of pgregent check.
const SEVERITIES = {
	ok: { tone: 'ok', title: 'OK' },
	warning: { tone: 'warning', title: 'Warning' },
	unknown: { tone: 'muted', title: 'Unknown' },
	critical: { tone: 'critical', title: 'Critical' },
}

// verdict returns the cluster's severity, and an optional note on its state.
function verdict() {
	const { cluster } = data
	const leader = cluster.members.find(isLeader)
	const standbyCluster = leader?.role === 'standby leader'
	const serves = cluster.acceptsWrites || standbyCluster && leader.reachable
	const reported = cluster.severity ?? (cluster.healthy ? 'ok' : serves ? 'warning' : 'critical')
	const severity = SEVERITIES[reported === 'ok' && !serves ? 'critical' : reported]
	if (leader && !leader.reachable) {
		return { ...severity, note: `leader unreachable${leader.lastSeen ? `, last seen ${formatDuration(clock() - leader.lastSeen)} ago` : ''}` }
	}
	if (!serves) {
		const outage = ongoingOutage()
		const duration = outage ? ` for ${downtime(outage)} so far` : ''
		return { ...severity, note: (leader ? 'not accepting writes' : 'no leader') + duration }
	}
	if (cluster.paused) return { ...severity, note: 'paused, so automatic failover is disabled' }
	return { ...severity, note: standbyCluster && 'standby cluster' }
}

function renderHealth() {
	const { cluster, staleReason } = data
	const current = verdict()
	const { tone, title, note } = staleReason ? { tone: 'muted', title: 'Unknown', note: `last known state: ${current.title}` } : current
	const findings = cluster.findings ?? cluster.members.flatMap(({ name, problems }) => problems.map(cause => ({ member: name, cause })))
	const describe = ({ member, cause, remedy }) => [
		h('b', null, member ?? cluster.scope), cause.startsWith(`${member} is `) ? cause.slice(member.length) : [': ', cause],
		remedy && h('span', { class: 'remedy' }, 'Remedy: ', remedy),
	]
	const causes = findings.filter(finding => !finding.causedBy)
	const headline = causes.length && cluster.writes ? `${capitalize(cluster.writes)}.` : cluster.summary
	const problems = causes.map(finding => {
		const isLastOfCode = finding === causes.findLast(other => other.code === finding.code)
		const consequences = findings.filter(other => other.causedBy && other.causedBy === finding.code)
		const isCritical = [finding, ...consequences].some(({ severity }) => severity === 'critical')
		return h('li', null, h('span', { class: classes('dot', isCritical ? 'critical' : 'warning') }), describe(finding),
			isLastOfCode && consequences.length && h('details', { open: view.expandedCauses.has(finding.code), 'data-code': finding.code },
				h('summary', null, `Consequences: ${[...new Set(consequences.map(({ code }) => code.replaceAll('_', ' ')))].join(', ')}`),
				consequences.map(consequence => h('p', null, describe(consequence)))))
	})
	document.title = `${title} · ${cluster.scope} · pgregent`
	update('scope', cluster.scope)
	update('source', h('span', { class: classes('dot', staleReason ? 'muted' : 'ok') }),
		'Updated ', timeOfDay(cluster.time), cluster.reporter && ` by ${cluster.reporter}`)
	update('health',
		h('div', { id: 'verdict', class: classes('verdict', tone) },
			h('svg', { viewBox: '0 0 24 24', 'aria-hidden': 'true' }, h('circle', { cx: 12, cy: 12, r: 12 }), h('path', { d: ICONS[tone] })),
			h('div', null, h('h1', null, title, note && [' ', h('span', null, note)]), h('p', null, headline))),
		h('ul', { id: 'problems', 'aria-label': 'Problems', hidden: !problems.length }, problems),
		h('dl', { class: 'stats' }, stats().map(({ label, value, note, tone }) => h('div', null,
			h('dt', null, label), h('dd', { class: classes('value', tone) }, value), h('dd', { class: 'muted' }, note)))))
}

function stats() {
	const { cluster } = data
	const candidates = replicas().filter(member => member.eligible)
	const slowest = replicas().filter(member => member.lag !== undefined).sort((a, b) => b.lag - a.lag)[0]
	const outage = data.outages[0]
	return [{
		label: 'Leader',
		value: cluster.leader ?? 'None',
		note: cluster.leaderSince && `for ${formatDuration(clock() - cluster.leaderSince)}`,
		tone: !cluster.leader && 'critical',
	}, {
		label: 'Failover candidates',
		value: `${candidates.length} of ${replicas().filter(member => member.role).length}`, // A witness has no role.
		note: candidates.map(member => member.name).join(', '),
		tone: replicas().length > 0 && !candidates.length && 'critical',
	}, {
		label: 'Highest lag',
		value: slowest ? formatBytes(slowest.lag) : '–',
		note: slowest?.lag > 0 && slowest.name,
	}, {
		label: outage?.end === 0 ? 'Current outage' : 'Last outage',
		value: outage ? downtime(outage) : 'None',
		note: outage && (outage.end ? `${outageName(outage)}, ${formatDuration(clock() - outage.end)} ago` : ['since ', timeOfDay(outage.start)]),
		tone: outage?.end === 0 && 'critical',
	}]
}

// ---- Members

const MEMBER_COLUMNS = [
	['Member'], ['Role', 'not-phone'], ['State'], ['Address', 'desktop-only'], ['Timeline', 'number desktop-only'],
	['LSN', 'desktop-only'], ['Lag', 'number'], ['Failover', 'not-phone'],
]

function memberState(member) {
	if (member.state !== 'running' || isLeader(member)) return member.state
	if (member.upstream) return 'streaming'
	// Only the upstream server reports a connection, so an unreachable member may still have replicas.
	return data.cluster.members.every(other => other.reachable) ? 'not streaming' : 'running'
}

function memberTone(member) {
	if (!member.reachable) return 'critical'
	return member.problems.length || !['running', 'streaming'].includes(memberState(member)) ? 'warning' : 'ok'
}

function renderMembers() {
	update('members', tableHead(MEMBER_COLUMNS), data.cluster.members.map(member => {
		const expanded = view.expandedMembers.has(member.name)
		const role = capitalize(member.role)
		const eligibility = member.eligible ? 'Eligible' : h('span', { class: data.cluster.healthy ? 'muted' : 'warning' }, 'Ineligible')
		const cells = [
			role && h('span', { class: classes('badge', isLeader(member) ? 'accent' : 'muted') }, role),
			[h('span', { class: 'state' }, h('span', { class: classes('dot', memberTone(member)) }), capitalize(memberState(member))),
				member.downSince && h('span', { class: 'muted' }, ' since ', dateTime(member.downSince)),
				member.pending.length && h('span', { class: 'badge warning' }, 'Restart pending')],
			h('span', { class: 'host muted' }, member.site ? `${member.host ?? ''} (${member.site})` : member.host),
			member.timeline ?? '–',
			member.lsn ? h('code', null, member.lsn) : '–',
			member.lag === undefined ? '–' : formatBytes(member.lag),
			isLeader(member) ? '–' : eligibility,
		]
		return h('tbody', null,
			h('tr', null,
				h('th', { scope: 'row' },
					button('toggleMember', member.name, { class: 'plain', value: member.name, 'aria-expanded': String(expanded) }),
					h('span', { class: classes('phone-only', isLeader(member) ? 'accent' : 'muted') }, role)),
				cells.map((cell, i) => h('td', { class: MEMBER_COLUMNS[i + 1][1] }, cell))),
			expanded && h('tr', { class: 'details' }, h('td', { colspan: MEMBER_COLUMNS.length }, memberDetails(member))))
	}))
}

function memberDetails(member) {
	const hasOwnPage = member.pageURL && member.name !== data.cluster.reporter
	return facts([
		['Error', !member.reachable && member.fencing, 'critical'], // For an unreachable member, this field holds the error.
		['Last seen', member.lastSeen && dateTime(member.lastSeen)],
		['Pending', member.pending.join('; '), 'warning'],
		['Eligibility', member.eligibility, !member.eligible && 'warning'],
		['If this member fails', member.failureForecast],
		['Last decision', member.lastDecision],
		['Lease remaining', member.leaseRemaining && formatDuration(member.leaseRemaining)],
		['Fencing', member.reachable && member.fencing, !member.fencingGuaranteed && 'warning'],
		['Streaming from', member.upstream],
		['WAL position', member.lsn && `${member.lsn}${member.timeline ? ` on timeline ${member.timeline}` : ''}`],
		['Site', member.site],
		['Address', member.host],
		['Agent version', member.version],
		['Status page', hasOwnPage && h('a', { href: member.pageURL }, member.pageURL)],
	])
}

// ---- Topology

const TOPOLOGY_ROW_HEIGHT = 68

// layoutTopology arranges the members as a tree that grows from left to right. Members that stream from no other member
// are placed next to the leader, without a connection. The root has no member if there is no leader.
function layoutTopology() {
	const nodes = []
	const unplaced = new Set(replicas())
	let rows = 0
	function place(member, column, parent) {
		const node = { member, column, parent }
		nodes.push(node)
		const downstream = [...unplaced].filter(other => member && other.upstream === member.name)
		downstream.forEach(other => unplaced.delete(other))
		const children = downstream.map(other => place(other, column + 1, node))
		while (column === 0 && unplaced.size) {
			const next = [...unplaced].find(other => !other.upstream) ?? [...unplaced][0]
			unplaced.delete(next)
			children.push(place(next, 1))
		}
		node.row = children.length ? (children[0].row + children.at(-1).row) / 2 : rows++
		return node
	}
	place(data.cluster.members.find(isLeader), 0)
	return { nodes, rows, columns: Math.max(...nodes.map(node => node.column), 1) + 1 }
}

function renderTopology() {
	const { nodes, rows, columns } = layoutTopology()
	const gap = 40 / columns // Horizontal positions are percentages.
	const width = (100 - gap * (columns - 1)) / columns
	const left = node => node.column * (width + gap)
	const middle = node => (node.row + 0.5) * TOPOLOGY_ROW_HEIGHT
	const height = rows * TOPOLOGY_ROW_HEIGHT
	const mode = node => /^(sync|quorum) /.test(node.member.role) ? 'sync' : 'async'

	const edges = nodes.filter(node => node.parent).map(node => {
		const bend = left(node) - gap / 2
		const [from, to] = [middle(node.parent), middle(node)]
		return h('path', { class: mode(node), d: `M${left(node) - gap} ${from}C${bend} ${from} ${bend - gap / 4} ${to} ${left(node) - 1} ${to}` })
	})
	const boxes = nodes.map(node => {
		const { name, caption, tone } = describeNode(node)
		return h('div', {
			class: classes('node', tone, node.parent && `streaming ${mode(node)}`),
			style: `left: ${left(node)}%; top: ${middle(node)}px; width: ${width}%`,
			title: `${name}: ${caption}`,
		}, h('b', null, name), h('span', null, caption))
	})
	update('topology', h('div', { class: 'tree', style: `height: ${height}px` },
		h('svg', { viewBox: `0 0 100 ${height}`, preserveAspectRatio: 'none', 'aria-hidden': 'true' }, edges), boxes))
	$('topology').ariaLabel = nodes.map(node => {
		const { name, caption } = describeNode(node)
		return `${name}: ${caption}${node.parent ? `, streaming from ${node.parent.member.name}` : ''}.`
	}).join(' ')
}

function describeNode({ member, parent }) {
	if (!member) return { name: 'No leader', caption: 'Writes are unavailable', tone: 'critical absent' }
	const { name } = member
	if (!member.reachable) return { name, caption: capitalize(member.state), tone: 'critical absent' }
	if (member.state !== 'running' && !parent) return { name, caption: capitalize(member.state), tone: 'warning' }
	if (isLeader(member)) return { name, caption: capitalize(member.role), tone: 'accent' }
	if (parent) return { name, caption: capitalize(member.role) }
	return { name, caption: memberState(member) === 'running' ? 'Upstream unknown' : 'Not streaming', tone: 'warning' }
}

// ---- Lag chart

const LAG_WINDOWS = [MINUTE, 2 * MINUTE, 5 * MINUTE, 10 * MINUTE]
const LAG_MAX_GAP = 15 * SECOND // Samples that are further apart are not connected.
const SERIES_COLORS = 6

const seriesIndex = new Map() // A member keeps its color when others join or leave.

function seriesColor(name) {
	if (!seriesIndex.has(name)) seriesIndex.set(name, seriesIndex.size)
	return `--tone: var(--series-${seriesIndex.get(name) % SERIES_COLORS})`
}

function recordLag({ time, members }) {
	const lags = new Map(members.filter(member => member.reachable && member.lag !== undefined).map(member => [member.name, member.lag]))
	data.lagSamples = data.lagSamples.filter(sample => sample.time < time && sample.time >= time - LAG_WINDOWS.at(-1))
	data.lagSamples.push({ time, lags })
}

function renderLag() {
	const samples = data.lagSamples
	const series = data.cluster.members
		.filter(({ name }) => samples.some(sample => sample.lags.has(name)))
		.map(({ name }) => ({ name, color: seriesColor(name), current: samples.at(-1).lags.get(name) }))
	update('lag-legend', series.length ? series.map(({ name, color, current }) =>
		h('span', null, h('span', { class: 'dot', style: color }), name, ' ', h('b', null, current === undefined ? '–' : formatBytes(current))))
		: 'No replica reports its lag.')

	const end = samples.at(-1).time
	const span = LAG_WINDOWS.find(window => window >= end - samples[0].time)
	const highest = Math.max(1024, ...samples.flatMap(sample => [...sample.lags.values()]))
	const limit = 2 ** Math.ceil(Math.log2(highest))
	const plot = { left: 52, right: $('lag').clientWidth - 4, top: 6, bottom: $('lag').clientHeight - 24 }
	const x = time => Math.round(plot.right - (end - time) / span * (plot.right - plot.left))
	const y = bytes => Math.round(plot.bottom - bytes / limit * (plot.bottom - plot.top))

	const line = name => samples.map(({ time, lags }, i) => {
		if (!lags.has(name)) return ''
		const connected = samples[i - 1]?.lags.has(name) && time - samples[i - 1].time <= LAG_MAX_GAP
		return `${connected ? 'L' : 'M'}${x(time)} ${y(lags.get(name))}`
	}).join('')
	const xLabel = (time, anchor, text) => h('text', { class: anchor, x: x(time), y: plot.bottom + 18 }, text)

	update('lag', h('svg', { height: plot.bottom + 22, 'aria-hidden': 'true' },
		[0, limit / 2, limit].map(bytes => [
			h('path', { class: 'grid', d: `M${plot.left} ${y(bytes) + 0.5}H${plot.right}` }),
			h('text', { class: 'end', x: plot.left - 8, y: y(bytes) + 4 }, roundBytes(bytes)),
		]),
		xLabel(end - span, null, `${span / MINUTE} min ago`),
		xLabel(end, 'end', 'now'),
		series.map(({ name, color, current }) => [
			h('path', { class: 'series', style: color, d: line(name) }),
			current !== undefined && h('circle', { style: color, cx: x(end), cy: y(current), r: 3 }),
		])))
}

// ---- Outages

const OUTAGE_KINDS = {
	switchover: { name: 'Switchover', planned: true, shape: 'M0-6L6 0L0 6L-6 0z' },
	restart: { name: 'Restart', planned: true, shape: 'M-5 0a5 5 0 1 0 10 0a5 5 0 1 0-10 0z' },
	failover: { name: 'Failover', shape: 'M-6-5H6L0 6z' },
	fence: { name: 'Fenced', shape: 'M-5 0a5 5 0 1 0 10 0a5 5 0 1 0-10 0z' },
	unknown: { name: 'Interruption', shape: 'M-5-5H5V5H-5z' },
	restore: { name: 'Restore', shape: 'M5-6V6L-6 0z' },
	vacancy: { name: 'No leader', shape: 'M-5-5H5V5H-5z' },
}

const outageKind = ({ kind }) => OUTAGE_KINDS[kind] ?? { ...OUTAGE_KINDS.vacancy, name: kind }
const outageName = outage => outageKind(outage).name
const outageEnd = outage => outage.end || clock()
const outageDuration = outage => outageEnd(outage) - outage.start
const downtime = outage => `at most ${formatDuration(outageDuration(outage))}`

function leaderChange({ oldLeader, newLeader }) {
	return oldLeader && oldLeader === newLeader ? oldLeader : `${oldLeader ?? 'unknown'} → ${newLeader ?? 'none'}`
}

function dataLoss({ loss }) {
	if (loss.bytes) return h('span', { class: 'critical' }, !loss.certain && 'at least ', formatBytes(loss.bytes))
	return loss.certain ? 'None' : 'Unknown'
}

function marker(outage, x, y, selected) {
	const { name, planned, shape } = outageKind(outage)
	return h('path', { class: classes('marker', !planned && 'unplanned', selected && 'selected'), d: shape, transform: `translate(${x} ${y})` },
		h('title', null, `${name}, ${downtime(outage)}`))
}

// selectedOutage returns the outage closest to the selected time, because its start can change as members report more.
function selectedOutage() {
	const distance = outage => Math.abs(outage.start - view.selectedStart)
	return data.outages.filter(outage => distance(outage) < MINUTE).sort((a, b) => distance(a) - distance(b))[0]
}

// selectOutage shows the details of an outage and moves the timeline to it.
function selectOutage(outage) {
	view.selectedStart = outage.start
	history.replaceState(null, '', `#${new Date(outage.start).toISOString()}`)
	if (!inTimeline(outage)) moveTimeline(outage.start + view.span / 2)
	render()
}

function renderOutageList() {
	const outages = data.outages.filter(inTimeline)
	const selected = selectedOutage()
	const { missingEvents, incidents } = data.cluster
	const columns = [['Start'], ['Event'], ['Leader', 'not-phone'], ['No primary', 'number'], ['Data loss', 'not-phone']]
	const row = outage => h('tr', { 'aria-current': outage === selected && 'true' },
		h('td', null, button('showOutage', dateTime(outage.start), { class: 'plain', value: outage.start })),
		h('td', { class: 'event' },
			h('svg', { width: 16, height: 16, 'aria-hidden': 'true' }, marker(outage, 8, 8)), outageName(outage),
			outage.loss.bytes && h('span', { class: 'phone-only critical' }, 'Data loss')),
		h('td', { class: 'leaders not-phone' }, leaderChange(outage)),
		h('td', { class: 'number' }, downtime(outage)),
		h('td', { class: 'not-phone' }, dataLoss(outage)))

	update('outages',
		outages.length
			? h('table', { 'aria-label': 'Outages in this time range, newest first' },
				tableHead(columns), h('tbody', null, outages.slice(0, view.outageRows).map(row)))
			: h('p', { class: 'muted' }, data.outages.length ? 'No outages in this time range.' : 'No outages recorded.'),
		outages.length > view.outageRows && button('showMore', `Show more (${outages.length} in total)`),
		missingEvents.length && h('p', { class: 'warning' },
			`This history may be incomplete: no event log is available from ${missingEvents.join(', ')}.`),
		incidents.filter(inTimeline).slice(0, view.outageRows).map(incident =>
			h('p', { class: incident.kind === 'events-missing' ? 'warning' : 'muted' }, 'Note: ', incident.text, '.')))
}

function outageDetails(outage) {
	const index = data.outages.indexOf(outage)
	const { loss } = outage
	return [
		h('div', { class: 'card-header' },
			h('h2', { id: 'outage-title', tabindex: -1 },
				`${outageName(outage)}: no primary for ${downtime(outage)}`),
			h('div', { class: 'controls' },
				h('div', { class: 'group' },
					button('olderOutage', 'Older', { disabled: index === data.outages.length - 1 }),
					button('newerOutage', 'Newer', { disabled: index === 0 })),
				button('zoomToOutage', 'Zoom to outage'),
				button('closeOutage', 'Close'))),
		facts([
			['Time', [dateTime(outage.start), ' to ', outage.end ? timeOfDay(outage.end) : 'now']],
			['Leader', leaderChange(outage)],
			['Cause', outage.cause || 'Unknown'],
			['Commits', outage.commits],
			['Uncertainty', outage.caveat],
			['Election', outage.newLeader && outage.election],
			['Data loss', loss.text, (loss.bytes > 0 || !loss.certain) && 'critical'],
			['Old leader', outage.aftermath],
			['Recommendation', outage.advice],
		]),
		outage.decisions.length && [h('h3', null, 'Decisions'), decisionList(outage)],
	]
}

const decisionList = ({ decisions, start }) => h('ol', { class: 'decisions' }, decisions.map(({ time, member, detail, reason }) =>
	h('li', null,
		timeElement(time, (time < start ? '−' : '+') + formatDuration(Math.abs(time - start))),
		h('b', null, member),
		h('span', null, detail, ' ', h('code', { class: 'muted' }, reason)))))

// ---- Timeline

const SPANS = { '10m': 10 * MINUTE, '1h': HOUR, '24h': DAY, '7d': 7 * DAY, '30d': 30 * DAY, '1y': 365 * DAY }
const TICK_STEPS = [0.1, 0.2, 0.5, 1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 10800, 21600, 43200].map(s => s * SECOND)
const MARKER_SPACING = 17 // Outages that are fewer pixels apart share a marker.

let markerGroups = [] // {x, outages} for each marker of the timeline, newest first
let pendingFrame = 0

const historyStart = () => data.leaderships.reduce((time, leadership) => Math.min(time, leadership.start), clock())

function timelineRange() {
	const end = view.end || clock() + view.span / 50
	return { start: end - view.span, end }
}

function inTimeline({ start, end }) {
	const range = timelineRange()
	return start <= range.end && (!end || end >= range.start)
}

// labelWidth returns the width of the column of member names. On narrow screens, names are above the rows instead.
const labelWidth = () => $('timeline').clientWidth > 640 ? 150 : 0

function moveTimeline(end, span = view.span) {
	view.span = span
	view.end = end >= clock() ? 0 : end
	pendingFrame ||= requestAnimationFrame(renderTimeline)
}

// zoomTimeline multiplies the span by factor. The point at the fraction anchor of the width stays in place.
function zoomTimeline(factor, anchor = view.end ? 0.5 : 1) {
	const span = Math.min(Math.max(view.span * factor, SECOND), 5 * SPANS['1y'])
	moveTimeline(timelineRange().start + view.span * anchor + span * (1 - anchor), span)
}

function renderTimeline() {
	pendingFrame = 0
	const oldestOfInterest = (selectedOutage() ?? data.outages[0])?.start ?? historyStart()
	view.span ||= Object.values(SPANS).find(span => clock() - oldestOfInterest < span * 0.9) ?? SPANS['1y']
	update('timeline-controls',
		h('div', { class: 'group' }, Object.entries(SPANS).map(([label, span]) =>
			button('setSpan', label, { value: span, 'aria-pressed': String(span === view.span) }))),
		h('div', { class: 'group' },
			button('panBack', '←', { 'aria-label': 'Earlier' }),
			button('panForward', '→', { 'aria-label': 'Later', disabled: !view.end }),
			button('zoomOut', '−', { 'aria-label': 'Zoom out' }),
			button('zoomIn', '+', { 'aria-label': 'Zoom in' })))
	drawTimeline()
	renderOutageList()
}

function drawTimeline() {
	const width = $('timeline').clientWidth
	const left = labelWidth()
	const plotWidth = width - left
	if (!plotWidth) return
	const { start, end } = timelineRange()
	const names = [...new Set([...data.cluster.members.map(member => member.name), ...data.leaderships.map(({ member }) => member)])].sort()
	const rowHeight = left ? 26 : 40
	const height = 52 + names.length * rowHeight
	const x = time => Math.round(left + (Math.min(Math.max(time, start), end) - start) / view.span * plotWidth)
	const y = name => 52 + (names.indexOf(name) + 1) * rowHeight - 13 // the middle of the member's row
	const band = (style, from, to) => h('rect', { class: style, x: from, y: 20, width: to - from, height: height - 20 })
	const label = (text, top, style) => h('div', { class: classes('label', style), style: `top: ${top}px; max-width: ${(left || width) - 12}px` }, text)

	const outages = data.outages.filter(inTimeline)
	const selected = selectedOutage()
	const changesLeader = ({ oldLeader, newLeader }) => names.includes(oldLeader) && names.includes(newLeader)
	const handovers = outages.length < 100 ? outages.filter(changesLeader) : []
	const firstRecord = x(historyStart())

	update('timeline',
		h('svg', { height },
			names.map(name => h('rect', { class: 'track', x: left, y: y(name) - 7, width: plotWidth, height: 14, rx: 3 })),
			ticks(start, end, plotWidth / 90).map(({ time, text }) => [
				h('path', { class: 'grid', d: `M${x(time) + 0.5} 18V${height}` }),
				x(time) > 24 && x(time) < width - 24 && h('text', { class: 'middle', x: x(time), y: 11 }, text),
			]),
			firstRecord > left && h('path', { class: 'history-start', d: `M${firstRecord} 20V${height}` }),
			firstRecord > left + 130 && h('text', { class: 'end', x: firstRecord - 14, y: 37 }, 'No earlier records'),
			leadershipPaths(x, y).map(d => h('path', { class: 'leadership', d })),
			outages.filter(o => x(outageEnd(o)) - x(o.start) > 1).map(o => band('downtime', x(o.start), x(outageEnd(o)))),
			h('path', { class: 'handover', d: handovers.map(o => `M${x(o.end)} ${y(o.oldLeader)}V${y(o.newLeader)}`).join('') }),
			outages.includes(selected) && [band('selection', x(selected.start) - 1, x(outageEnd(selected)) + 1), zoomedOutage(selected, x, y)],
			outageMarkers(outages, selected, x, plotWidth)),
		left && label('Outages', 24, 'muted'),
		names.map(name => label(name, y(name) - (left ? 9 : 26))))
}

// ticks returns at most limit round times between start and end, with their labels.
function ticks(start, end, limit) {
	const minimumStep = (end - start) / limit
	const dayLabel = date => `${date.getDate()} ${MONTHS[date.getMonth()]}`
	const result = []

	const step = TICK_STEPS.find(step => step >= minimumStep)
	if (step) {
		const offset = utcOffset(start)
		const labelEnd = step < SECOND ? 21 : step < MINUTE ? 19 : 16
		for (let time = Math.ceil((start + offset) / step) * step - offset; time < end; time += step) {
			const midnight = (time + offset) % DAY === 0
			result.push({ time, text: midnight ? dayLabel(new Date(time)) : localTime(time).slice(11, labelEnd) })
		}
		return result
	}

	const days = [1, 2, 7].find(n => n * DAY >= minimumStep)
	const months = [1, 3, 6].find(n => n * 30 * DAY >= minimumStep) ?? 12
	const monthLabel = date => date.getMonth() ? MONTHS[date.getMonth()] : date.getFullYear()
	const date = new Date(start)
	date.setHours(0, 0, 0, 0)
	if (!days) date.setMonth(Math.floor(date.getMonth() / months) * months, 1)
	while (date < end) {
		if (date >= start) result.push({ time: date.getTime(), text: days ? dayLabel(date) : monthLabel(date) })
		if (days) date.setDate(date.getDate() + days)
		else date.setMonth(date.getMonth() + months)
	}
	return result
}

// leadershipPaths returns one path per member, covering the intervals in which it accepted writes.
function leadershipPaths(x, y) {
	const paths = new Map()
	for (const { member, start, end } of data.leaderships) {
		const until = end || data.leaderLastSeen || clock()
		if (!inTimeline({ start, end: until })) continue
		const { d, leftmost } = paths.get(member) ?? { d: '', leftmost: Infinity }
		if (x(start) >= leftmost) continue // A later interval already covers this pixel.
		const right = Math.min(Math.max(x(until), x(start) + 1), leftmost)
		paths.set(member, { d: `${d}M${x(start)} ${y(member)}H${right}`, leftmost: x(start) })
	}
	return [...paths.values()].map(path => path.d)
}

// zoomedOutage draws the decisions of an outage if it is wide enough.
function zoomedOutage(outage, x, y) {
	const right = x(outageEnd(outage))
	if (right - x(outage.start) < 60) return null
	return outage.decisions.map(({ time, member, detail }) =>
		h('rect', { class: 'decision', x: x(time) - 1.5, y: y(member) - 9, width: 3, height: 18 }, h('title', null, `${member}: ${detail}`)))
}

// outageMarkers draws a marker for each outage. Adjacent outages share a marker with a count, and a crowded timeline
// becomes a histogram.
function outageMarkers(outages, selected, x, plotWidth) {
	markerGroups = []
	for (const outage of outages) {
		const previous = markerGroups.at(-1)
		if (previous && previous.x - x(outage.start) < MARKER_SPACING) previous.outages.push(outage)
		else markerGroups.push({ x: x(outage.start), outages: [outage] })
	}
	const crowded = markerGroups.length > plotWidth / (2 * MARKER_SPACING)
	const scale = 22 / Math.max(...markerGroups.map(group => group.outages.length))
	return markerGroups.map(({ x, outages }) => {
		const highlight = outages.includes(selected) && 'selected'
		const unplanned = outages.filter(outage => !outageKind(outage).planned).length
		const column = (count, style) => h('rect', { class: classes('column', style), x: x - 7, y: 46 - count * scale, width: 14, height: count * scale })
		if (crowded) return [column(outages.length, highlight), column(unplanned, 'unplanned')]
		if (outages.length === 1) return marker(outages[0], x, 33, highlight)
		return [
			h('rect', { class: classes('marker', highlight), x: x - 9, y: 24, width: 18, height: 18, rx: 4 }),
			h('text', { class: classes('count middle', unplanned && 'unplanned'), x, y: 37 }, outages.length > 99 ? '99+' : outages.length),
		]
	})
}

// ---- Rendering

function renderSafety() {
	const { cluster } = data
	const reachable = cluster.members.filter(member => member.reachable)
	const uniform = reachable.every(member => member.fencing === reachable[0].fencing)
	update('safety', facts([
		['Commits', cluster.durability],
		[cluster.leader ? 'If the leader fails' : 'Next leader', cluster.failoverForecast],
		...cluster.sites.map(site => [`If site ${site.name} is lost`,
			site.advice ? `${site.failureForecast}. To prevent this, ${site.advice}` : site.failureForecast, site.advice && 'warning']),
		['Scheduled', cluster.scheduled],
		['WAL archive', cluster.archive],
		['Failsafe mode', cluster.failsafe],
		['Fencing', uniform ? reachable[0]?.fencing : 'differs between members; select a member for details',
			reachable.some(member => !member.fencingGuaranteed) && 'warning'],
	]))
}

function renderProxies() {
	const { proxies, leader } = data.cluster
	const primaries = [...new Set(proxies.map(proxy => proxy.primary))].sort()
	$('proxies-card').hidden = proxies.length === 0
	update('proxies', facts(primaries.map(primary => [
		primary ? `To ${primary}` : 'Without a primary',
		proxies.filter(proxy => proxy.primary === primary).map(({ name, address }) => `${name} (${address})`).join(', '),
		primary !== leader && 'warning',
	])))
}

function renderBackups() {
	const { backups } = data.cluster
	$('backups-card').hidden = !backups
	update('backups', backups && facts([
		['Range', backups.restorable],
		['Last backup', backups.lastBackup],
		['Last WAL archived', backups.lastArchived],
		['Last restore test', backups.lastTest],
		['Repository', backups.repository],
	]))
}

function render() {
	if (!data.cluster) return
	$('loading').hidden = true
	$('content').hidden = false
	renderHealth()
	renderMembers()
	renderTopology()
	renderLag()
	renderTimeline()
	const outage = selectedOutage()
	$('outage').hidden = !outage
	update('outage', outage && outageDetails(outage))
	renderSafety()
	renderProxies()
	renderBackups()
}

// ---- Input

// actions maps the data-action attribute of a button to its handler, which receives the button's value.
const actions = {
	toggleExact() {
		view.exact = !view.exact
		$('exact').ariaPressed = view.exact
	},
	toggleMember(name) {
		if (!view.expandedMembers.delete(name)) view.expandedMembers.add(name)
	},
	showOutage(start) {
		selectOutage(data.outages.find(outage => outage.start === Number(start)))
		$('outage-title').focus({ preventScroll: true })
		$('outage').scrollIntoView({ block: 'nearest' })
	},
	closeOutage() {
		document.querySelector('#outages [aria-current] button')?.focus()
		view.selectedStart = NaN
		history.replaceState(null, '', '#')
	},
	zoomToOutage() {
		const outage = selectedOutage()
		const duration = Math.max(outageDuration(outage), 200)
		moveTimeline(outage.start + 2 * duration, 3 * duration)
		$('timeline').scrollIntoView({ block: 'nearest' })
	},
	olderOutage: () => selectOutage(data.outages[data.outages.indexOf(selectedOutage()) + 1]),
	newerOutage: () => selectOutage(data.outages[data.outages.indexOf(selectedOutage()) - 1]),
	showMore: () => { view.outageRows += 50 },
	setSpan: span => moveTimeline(view.end, Number(span)),
	panBack: () => moveTimeline(timelineRange().end - view.span / 2),
	panForward: () => moveTimeline(timelineRange().end + view.span / 2),
	zoomOut: () => zoomTimeline(2),
	zoomIn: () => zoomTimeline(0.5),
}

document.addEventListener('click', event => {
	const target = event.target.closest('button')
	if (!target) return
	actions[target.dataset.action](target.value)
	render()
})

// Rendering would otherwise close a list of consequences again. The event does not bubble, so it is captured.
document.addEventListener('toggle', ({ target }) => {
	if (target.open) view.expandedCauses.add(target.dataset.code)
	else view.expandedCauses.delete(target.dataset.code)
}, true)

// On the timeline, dragging pans, pinching or Ctrl+wheel zooms, and a click selects the nearest outage.

const CLICK_TOLERANCE = 4 // pixels
const pointers = new Map() // the x position of each active pointer
let dragDistance = 0

const timelinePlotWidth = () => $('timeline').clientWidth - labelWidth()
const timelineX = clientX => clientX - $('timeline').getBoundingClientRect().left
const timelineFraction = clientX => (timelineX(clientX) - labelWidth()) / timelinePlotWidth()
const panTimeline = pixels => moveTimeline(timelineRange().end + pixels / timelinePlotWidth() * view.span)

$('timeline').addEventListener('pointerdown', event => {
	if (!pointers.size) dragDistance = 0
	pointers.set(event.pointerId, event.clientX)
	$('timeline').setPointerCapture(event.pointerId)
})

$('timeline').addEventListener('pointermove', event => {
	if (!pointers.has(event.pointerId)) return
	const before = [...pointers.values()]
	const delta = event.clientX - pointers.get(event.pointerId)
	dragDistance += Math.abs(delta)
	pointers.set(event.pointerId, event.clientX)
	const after = [...pointers.values()]
	const spread = ([a, b]) => Math.max(Math.abs(a - b), 1)
	if (after.length === 2) zoomTimeline(spread(before) / spread(after), timelineFraction((after[0] + after[1]) / 2))
	else if (dragDistance > CLICK_TOLERANCE) panTimeline(-delta)
})

$('timeline').addEventListener('pointercancel', event => pointers.delete(event.pointerId))

$('timeline').addEventListener('pointerup', event => {
	pointers.delete(event.pointerId)
	if (dragDistance > CLICK_TOLERANCE) return
	const distance = group => Math.abs(group.x - timelineX(event.clientX))
	const nearest = markerGroups.filter(group => distance(group) <= 24).sort((a, b) => distance(a) - distance(b))[0]
	if (!nearest) return
	const newest = nearest.outages[0]
	const spread = newest.start - nearest.outages.at(-1).start
	if (spread) moveTimeline(newest.start + spread / 5 + SECOND, spread * 1.4 + 2 * SECOND)
	selectOutage(newest)
})

$('timeline').addEventListener('wheel', event => {
	if (event.ctrlKey || event.metaKey) zoomTimeline(Math.exp(event.deltaY / 200), timelineFraction(event.clientX))
	else if (Math.abs(event.deltaX) > Math.abs(event.deltaY)) panTimeline(event.deltaX)
	else return
	event.preventDefault()
}, { passive: false })

window.addEventListener('resize', render)

// ---- Event stream. The times in this section are on the browser's clock.

const STREAM_TIMEOUT = 15 * SECOND // three times the server's keepalive interval
const RECONNECT_INTERVAL = 5 * SECOND
const DISCONNECT_GRACE = 2 * SECOND // A shorter disconnect is not shown.

const stream = { source: null, openedAt: 0, lastMessageAt: 0, disconnectedAt: 0, error: '' }
let lastAnnouncement = ''

function connect() {
	stream.source?.close()
	stream.openedAt = Date.now()
	stream.source = new EventSource(location.pathname)
	stream.source.onerror = () => { stream.disconnectedAt ||= Date.now() }
	for (const [name, handler] of Object.entries({ history: onHistory, overview: onOverview, unavailable: onUnavailable })) {
		stream.source.addEventListener(name, event => {
			stream.lastMessageAt = Date.now()
			stream.disconnectedAt = 0
			handler(JSON.parse(event.data))
		})
	}
}

// onHistory receives the past leaderships and outages. An overview always follows.
function onHistory(json) {
	const { leaderships, outages } = decodeHistory(json)
	data.leaderships = leaderships
	data.olderOutages = outages
}

function onOverview(json) {
	const cluster = decodeCluster(json)
	const unreachableLeader = cluster.members.find(member => member.name === cluster.leader && !member.reachable)
	const hadOutage = ongoingOutage()
	data.leaderLastSeen = unreachableLeader ? unreachableLeader.lastSeen || data.leaderLastSeen || (data.cluster ?? cluster).time : 0
	data.cluster = cluster
	data.outages = [...cluster.outages, ...data.olderOutages]
	data.clockOffset = cluster.time - Date.now()
	if (cluster.acceptsWrites && data.leaderships[0]?.end !== 0) { // The event logs do not show this leadership yet.
		data.leaderships.unshift({ member: cluster.leader, start: cluster.leaderSince || cluster.time, end: 0 })
	}
	if (!hadOutage && ongoingOutage() && !selectedOutage()) view.selectedStart = ongoingOutage().start
	recordLag(cluster)
	stream.error = ''
	tick()
}

function onUnavailable(error) {
	stream.error = capitalize(error)
	tick()
}

// tick reconnects if necessary, marks stale data and updates ages.
function tick() {
	const now = Date.now()
	const stalled = now - Math.max(stream.lastMessageAt, stream.openedAt) > STREAM_TIMEOUT
	const closed = stream.source.readyState === EventSource.CLOSED && now - stream.openedAt > RECONNECT_INTERVAL
	if (!document.hidden && (stalled || closed)) connect()

	const disconnected = stream.disconnectedAt && now - stream.disconnectedAt > DISCONNECT_GRACE
	const timedOut = stream.lastMessageAt && now - stream.lastMessageAt > STREAM_TIMEOUT
	data.staleReason = disconnected || timedOut ? 'No connection to this member' : stream.error
	renderStaleBanner()
	announce(data.staleReason ? `Not live: ${data.staleReason}` : data.cluster?.summary)
	render()
}

function renderStaleBanner() {
	const { cluster, staleReason } = data
	const others = cluster?.members.filter(member => member.pageURL && member.name !== cluster.reporter) ?? []
	$('stale').hidden = !staleReason
	update('stale', staleReason && [
		`${staleReason}.`,
		cluster && [' Showing data from ', dateTime(cluster.time), `, ${formatDuration(clock() - cluster.time)} ago.`],
		others.length && [' Try another member: ', others.map((member, i) => [i > 0 && ', ', h('a', { href: member.pageURL }, member.name)]), '.'],
	])
}

// announce notifies screen readers of each change of state, but not of the initial state.
function announce(text) {
	if (!text || text === lastAnnouncement) return
	if (lastAnnouncement) $('announcement').textContent = text
	lastAnnouncement = text
}

// Disconnect while the tab is hidden, so that it puts no load on the cluster.
document.addEventListener('visibilitychange', () => document.hidden ? stream.source.close() : connect())

$('loading').textContent = 'Loading cluster status…'
$('time-zone').textContent = `Time zone: ${Intl.DateTimeFormat().resolvedOptions().timeZone}.`
connect()
setInterval(tick, SECOND)
