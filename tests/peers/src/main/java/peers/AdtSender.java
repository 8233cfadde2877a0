package peers;

import ca.uhn.hl7v2.DefaultHapiContext;
import ca.uhn.hl7v2.HapiContext;
import ca.uhn.hl7v2.app.Connection;
import ca.uhn.hl7v2.llp.MinLowerLayerProtocol;
import ca.uhn.hl7v2.model.Message;
import ca.uhn.hl7v2.model.v251.datatype.CX;
import ca.uhn.hl7v2.model.v251.message.ACK;
import ca.uhn.hl7v2.model.v251.message.ADT_A01;
import ca.uhn.hl7v2.model.v251.message.ADT_A37;
import ca.uhn.hl7v2.model.v251.message.ADT_A39;
import ca.uhn.hl7v2.model.v251.message.ORU_R01;
import ca.uhn.hl7v2.util.idgenerator.InMemoryIDGenerator;

/** Sends a day's kinds of messages with HAPI HL7v2 to a local port, and prints each ACK's code and error condition. */
public class AdtSender {
  private static HapiContext context;
  private static Connection connection;

  public static void main(String[] arguments) throws Exception {
    context = new DefaultHapiContext();
    context.getParserConfiguration().setIdGenerator(new InMemoryIDGenerator());
    context.setLowerLayerProtocol(new MinLowerLayerProtocol(true)); // Encodes as MSH-18 says.
    connection = context.newClient("127.0.0.1", Integer.parseInt(arguments[0]), arguments[1].equals("tls"));

    send(admission("A01", "\u00dc-1", "8859/1"));
    send(admission("A08", "\u00dc-1", "UNICODE UTF-8"));
    send(admission("A04", "2&|^", "ASCII"));
    ADT_A39 merge = context.newMessage(ADT_A39.class);
    merge.initQuickstart("ADT", "A40", "P");
    merge.getMSH().getCharacterSet(0).setValue("8859/15");
    number(merge.getPATIENT().getPID().getPatientIdentifierList(0), "\u00dc-1");
    number(merge.getPATIENT().getMRG().getPriorPatientIdentifierList(0), "2&|^");
    send(merge);
    ADT_A37 unlink = context.newMessage(ADT_A37.class);
    unlink.initQuickstart("ADT", "A37", "P");
    unlink.getMSH().getCharacterSet(0).setValue("UNICODE UTF-8");
    number(unlink.getPID().getPatientIdentifierList(0), "\u00dc-1");
    number(unlink.getPID2().getPatientIdentifierList(0), "2&|^");
    send(unlink);
    send(merge);
    ADT_A01 death = admission("A08", "3", "ASCII");
    death.getPID().getPatientDeathIndicator().setValue("Y");
    send(death);
    send(admission("A01", "", "ASCII"));
    ORU_R01 result = context.newMessage(ORU_R01.class);
    result.initQuickstart("ORU", "R01", "P");
    send(result);
    for (int index = 0; index < 1000; index++) {
      send(admission("A01", "bulk-" + index, "UNICODE UTF-8"));
    }
    System.exit(0);
  }

  private static ADT_A01 admission(String event, String number, String charset) throws Exception {
    ADT_A01 message = context.newMessage(ADT_A01.class);
    message.initQuickstart("ADT", event, "P");
    message.getMSH().getCharacterSet(0).setValue(charset);
    number(message.getPID().getPatientIdentifierList(0), number);
    return message;
  }

  private static void number(CX identifier, String value) throws Exception {
    identifier.getIDNumber().setValue(value);
    identifier.getAssigningAuthority().getNamespaceID().setValue("CITY");
    identifier.getIdentifierTypeCode().setValue("MR");
  }

  private static void send(Message message) throws Exception {
    ACK ack = (ACK) connection.getInitiator().sendAndReceive(message);
    String condition = ack.getERRReps() == 0 ? "" : ack.getERR().getHL7ErrorCode().getIdentifier().getValue();
    System.out.println(ack.getMSA().getAcknowledgmentCode().getValue() + condition);
  }
}
