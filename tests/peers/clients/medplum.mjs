// Everyday tasks with @medplum/core, printed as one JSON object. Arguments: URL PATIENT TOKEN [upstream].
import { MedplumClient } from '@medplum/core';

const [url, patient, accessToken, mode] = process.argv.slice(2);
const { origin, pathname } = new URL(url);
const client = new MedplumClient({ baseUrl: `${origin}/`, fhirUrlPath: pathname.slice(1), fetch, cacheTime: 0 });
client.setAccessToken(accessToken);
const ids = (resources) => resources.map((one) => one.id);
const found = { pages: [] };

found.patient = (await client.readResource('Patient', patient)).name;
found.sorted = ids(await client.searchResources('MedicationRequest', { patient, _sort: 'authoredon' }));
found.latest = (await client.searchOne('Procedure', { patient, status: 'completed', _sort: '-date' })).id;
// This library cannot follow HAPI's page links, so HAPI is asked for a single page.
const _count = (await client.get(client.fhirUrl('metadata'))).software.name.includes('HAPI') ? 50 : 2;
for await (const page of client.searchResourcePages('Condition', { patient, _count, _sort: 'recorded-date' })) {
  found.pages.push(...ids(page));
}
const entry = ['Patient/' + patient, 'Encounter?patient=' + patient].map((url) => ({ request: { method: 'GET', url } }));
const batch = await client.executeBatch({ resourceType: 'Bundle', type: 'batch', entry });
found.batch = batch.entry.map((one) => one.resource.resourceType);

const note = { resourceType: 'Communication', status: 'preparation', subject: { reference: `Patient/${patient}` } };
const created = await client.createResource(note);
const updated = await client.updateResource({ ...created, status: 'completed' });
found.written = [created.status, updated.status, (await client.readResource('Communication', created.id)).status];
found.missing = await client.readResource('Condition', 'none').catch((error) => error.outcome.resourceType);

if (mode === 'upstream') {
  const value = crypto.randomUUID();
  const once = () => client.createResourceIfNoneExist({ ...note, identifier: [{ value }] }, `identifier=${value}`);
  found.once = (await once()).id === (await once()).id;
  found.versions = (await client.readHistory('Communication', created.id)).entry.map((one) => one.resource.status);
  found.byName = ids(await client.searchResources('Patient', { name: 'Lindqvist' }));
  const document = await client.searchOne('DocumentReference', { patient, status: 'current', _sort: '-date' });
  found.note = await (await client.download(client.fhirUrl(document.content[0].attachment.url))).text();
}
console.log(JSON.stringify(found));
