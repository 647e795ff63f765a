// Loads the views of devices on demand.
import { load } from "../api";
import type { DevicesView } from "../devices/devices";
import { useAnswer } from "../live";
import { Problem } from "../ui";

export const Devices: DevicesView = (props) => {
  const { value: Lazy, error } = useAnswer([], () => load<DevicesView>("devices"));
  return Lazy ? <Lazy {...props} /> : <Problem error={error} />;
};
