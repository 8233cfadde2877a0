// Everyday tasks with SMART's JavaScript client, printed as one JSON object. Arguments: URL PATIENT TOKEN.
import smart from 'fhirclient';

const [serverUrl, patient, token] = process.argv.slice(2);
const client = smart({}, {}).client({ serverUrl, tokenResponse: { access_token: token, patient } });
const all = async (url) => (await client.patient.request(url, { pageLimit: 0, flat: true })).map((one) => one.id);
const found = {};

found.version = await client.getFhirVersion();
found.patient = (await client.patient.read()).name;
found.filtered = (await all('MedicationRequest?status=active')).sort();
found.pages = await all('Condition?_sort=-recorded-date&_count=1');
const options = { flat: true, resolveReferences: 'encounter' };
found.resolved = (await client.patient.request('Condition?_sort=recorded-date', options)).map((one) => one.encounter.status);
const types = ['AllergyIntolerance', 'CarePlan', 'Condition', 'Encounter', 'Goal', 'Procedure'];
found.parallel = (await Promise.all([...types, ...types].map(all))).map((ids) => ids.sort());

const subject = { reference: `Patient/${patient}` };
const created = await client.create({ resourceType: 'Communication', status: 'preparation', subject });
const updated = await client.update({ ...created, status: 'in-progress' });
await client.update({ ...updated, status: 'completed' });
found.written = [created.status, updated.status, (await client.request(`Communication/${created.id}`)).status];
found.missing = await client.request('Condition/none').catch((error) => error.status);
console.log(JSON.stringify(found));
