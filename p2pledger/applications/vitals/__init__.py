"""Collect vital signs from bedside monitors, anchor them on the ledger, and file them in patients' records.

samples, fhir_input, r4_schema   read what monitors send and export
collector                        group samples by stream and minute, and count faults
minutes                          store those minutes until they are filed
server, mqtt, exports            the three ways in: TCP, an MQTT broker, and files
anchors                          commit minutes to the ledger, and prove a sample
filing, beds, observations       decide whose samples they are, and write them as FHIR
"""
